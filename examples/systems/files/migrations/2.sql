create view referenced_objects as select object as name from chunks
    where exists (select 1 from parts where parts.owner = chunks.owner and chunk = hash);
