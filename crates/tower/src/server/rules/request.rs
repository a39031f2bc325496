use http::request::Parts;

use crate::request_fn::RequestText;
use crate::server::client_ip::network::Network;

/// A request as rules see it.
#[derive(Clone, Copy)]
pub(crate) struct RuleRequest<'a> {
    parts: &'a Parts,
    /// As the client wrote it, without the query.
    pub(super) path: &'a str,
    pub(super) client: Option<Network>,
    attributes: &'a [(Box<str>, RequestText)],
    /// Whether the last line of a repeated header counts, instead of the first one.
    reads_last_line: bool,
}

impl<'a> RuleRequest<'a> {
    pub(crate) fn new(
        parts: &'a Parts,
        path: &'a str,
        client: Option<Network>,
        attributes: &'a [(Box<str>, RequestText)],
    ) -> Self {
        Self { parts, path, client, attributes, reads_last_line: false }
    }

    /// Returns the request as servers read its headers: some take the first line of a header, and some the last.
    pub(super) fn header_readings(self) -> impl Iterator<Item = Self> {
        let headers = &self.parts.headers;
        let has_repeated_header = headers.len() > headers.keys_len();
        let by_last_line = has_repeated_header.then_some(Self { reads_last_line: true, ..self });

        [self].into_iter().chain(by_last_line)
    }

    pub(super) fn method(&self) -> &str {
        self.parts.method.as_str()
    }

    pub(super) fn header(&self, name: &str) -> Option<&[u8]> {
        let mut lines = self.parts.headers.get_all(name).into_iter();
        let line = if self.reads_last_line { lines.next_back() } else { lines.next() };
        Some(line?.as_bytes())
    }

    pub(super) fn attribute(&self, name: &str) -> Option<&str> {
        let (_, value) = self.attributes.iter().find(|(known, _)| **known == *name)?;
        value(self.parts)
    }
}
