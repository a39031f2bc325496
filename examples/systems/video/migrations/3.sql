-- The objects that a backup must contain: the directory of each published video.
create view referenced_objects as
select 'videos/' || id || '/' || attempt as name from videos where state = 'ready';
