-- The objects that a backup must contain.
create view referenced_objects as select name from media where content_type is not null;
