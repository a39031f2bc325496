-- The number of the purged version that replaced or deleted this one, if there was one.
alter table versions add column ended bigint;

-- The owner's latest version when the link was created. That is unknown for the stored links, so
-- they count as new, and a restore asks before it shows them anything older.
alter table shares add column since bigint not null default 0;
update shares set since = coalesce((select seq from owners where owner = shares.owner), 0);

-- From here on, the `folder` of each row in `trash` is in `files` or in `trash`, and has the row's
-- path without its name. So a deleted folder stays in `trash` while it has content there, even
-- without versions. The rest of this step brings back the rows of such folders. Its paths end with
-- a slash, and `rtrim` removes the name from a path.
create table places(owner text, file bigint, path text, as_of bigint, primary key(owner, file));
insert into places select owner, file, path || '/', as_of from trash where kind = 'folder';
insert into places
select owner, file, path || '/', 9223372036854775807 from files where kind = 'folder';
insert into places select owner, 0, '/', 9223372036854775807 from owners;

create table strays(owner text, file bigint, path text, as_of bigint, primary key(owner, file));
insert into strays
select owner, file, rtrim(path, replace(path, '/', '')), as_of from trash
where rtrim(path, replace(path, '/', ''))
    <> coalesce((select path from places where owner = trash.owner and file = trash.folder), '');
create index places_path on places(owner, path, as_of);

-- A folder that now has the path of a stray's folder is only a namesake. Further up, we cannot
-- tell, and take the folder that was deleted next, or else the one that exists.
create table lost(owner text, path text, file bigint, as_of bigint, primary key(owner, path));
insert into lost
with recursive above(owner, path, as_of, is_parent) as (
    select owner, path, as_of, 1 from strays
    union
    select owner, rtrim(rtrim(path, '/'), replace(path, '/', '')), as_of, 0 from above
    where path <> '/' and (is_parent = 1 or (select file from places
        where owner = above.owner and path = above.path and as_of >= above.as_of limit 1) is null)
)
select owner, path,
    (select seq from owners where owner = above.owner)
        + row_number() over (partition by owner order by path),
    max(as_of)
from above
where path <> '/' and (is_parent = 1 or (select file from places
    where owner = above.owner and path = above.path and as_of >= above.as_of limit 1) is null)
group by owner, path;
update owners set seq = seq + (select count(*) from lost where owner = owners.owner);

insert into trash(owner, file, kind, path, folder, as_of)
select owner, file, 'folder', rtrim(path, '/'),
    coalesce(
        (select file from places
            where owner = child.owner and path = child.parent and as_of >= child.as_of
            order by as_of limit 1),
        (select file from lost where owner = child.owner and path = child.parent)),
    as_of
from (select *, rtrim(rtrim(path, '/'), replace(path, '/', '')) as parent from lost) as child;

update trash
set folder = coalesce((select file from lost
    where owner = trash.owner and path = rtrim(trash.path, replace(trash.path, '/', ''))), 0)
where (select file from strays where owner = trash.owner and file = trash.file) is not null;
drop table places;
drop table strays;
drop table lost;
