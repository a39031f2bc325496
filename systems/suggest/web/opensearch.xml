<?xml version="1.0" encoding="UTF-8"?>
<OpenSearchDescription xmlns="http://a9.com/-/spec/opensearch/1.1/">
  <ShortName>suggest</ShortName>
  <Description>Search suggestions built with voussoir</Description>
  <InputEncoding>UTF-8</InputEncoding>
  <Url type="text/html" template="ORIGIN/search?q={searchTerms}"/>
  <Url type="application/x-suggestions+json" rel="suggestions" template="ORIGIN/suggest?q={searchTerms}"/>
</OpenSearchDescription>
