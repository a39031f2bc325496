-- Objects that belong to no chunk, because they are being written or deleted.
create table loose_objects(
    object text primary key,
    -- 0 once the deletion has begun.
    delete_after bigint not null
);
create index loose_objects_due on loose_objects(delete_after);
insert into loose_objects select object, coalesce(keep_until, 0) from chunks where hash is null;

drop view referenced_objects;
create table new_chunks(
    owner text not null,
    hash text not null,
    size bigint not null,
    -- 1 if no version and no upload needs the chunk. It then costs no quota.
    is_released bigint not null default 0,
    -- The time until which backups of the database need a released chunk.
    keep_until bigint not null default 0,
    -- 1 if the content did not match the hash, so the next upload replaces it.
    is_damaged bigint not null default 0,
    -- The last epoch of the database in which the object was known to exist.
    epoch text not null,
    -- A chunk is either an object, or small enough to be in its row.
    object text,
    inline bytea,
    primary key(owner, hash)
);
insert into new_chunks(owner, hash, size, is_released, keep_until, is_damaged, epoch, object)
    select owner, hash, size,
        case when exists (select 1 from parts where parts.owner = chunks.owner and chunk = hash) then 0 else 1 end,
        coalesce(keep_until, 0), case when state = 'damaged' then 1 else 0 end, '', object
    from chunks where hash is not null;
drop table chunks;
alter table new_chunks rename to chunks;
create index chunks_released on chunks(owner, keep_until) where is_released = 1;
create view referenced_objects as select object as name from chunks
    where object is not null and exists (select 1 from parts where parts.owner = chunks.owner and chunk = hash);

-- The chunks that unfinished uploads rely on.
create table holds(
    owner text not null,
    hash text not null,
    upload text not null,
    expires bigint not null,
    primary key(owner, hash, upload)
);
create index holds_upload on holds(owner, upload);
create index holds_due on holds(owner, expires);

-- For a deletion: the last version before it, which is the same for everything that was deleted together.
alter table versions add column as_of bigint not null default 0;
update versions set as_of = deletion.earliest - 1
    from (select owner, seq, min(seq) over (partition by owner, at) as earliest from versions where kind = 'deleted') as deletion
    where versions.owner = deletion.owner and versions.seq = deletion.seq;

-- Set while the path of a link has no file: the time at which the link ends unless a file returns.
alter table shares add column ends bigint;

-- The XML of owners and properties is now embedded in responses as it is.
delete from locks;
update files set properties = replace(replace(properties,
    '<?xml version=\"1.0\" encoding=\"UTF-8\"?>', ''), '<?xml version=\"1.0\" encoding=\"utf-8\"?>', '')
    where properties <> '[]';

-- What the released chunks would cost.
alter table owners add column retained bigint not null default 0;
-- No lock lasts beyond the first time, and no link waits for its file beyond the second. Most writes skip both tables.
alter table owners add column locks_until bigint not null default 0;
alter table owners add column saves_until bigint not null default 0;
-- 1 if the tree may have names that are not in NFC.
alter table owners add column has_old_names bigint not null default 0;
update owners set has_old_names = 1,
    retained = (select coalesce(sum(size + 512), 0) from chunks where chunks.owner = owners.owner and is_released = 1),
    used = (select coalesce(sum(size + 512), 0) from chunks where chunks.owner = owners.owner and is_released = 0)
        + (select 512 * count(*) from parts where parts.owner = owners.owner)
        + (select 512 * coalesce(sum(1 + octet_length(path) / 64), 0) from versions where versions.owner = owners.owner)
        + (select coalesce(sum(octet_length(properties) - 2), 0) from files where files.owner = owners.owner);
