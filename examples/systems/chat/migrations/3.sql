-- The objects that a backup must contain.
create view referenced_objects as select 'attachments/' || id as name from attachments;
