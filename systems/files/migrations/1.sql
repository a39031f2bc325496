create table owners(
    owner text primary key,
    -- The number of the last version.
    seq bigint not null default 0,
    -- The number of the last deletion that was purged. Devices that have not seen it must list their files again.
    floor bigint not null default 0,
    -- The bytes of all chunks and properties, and a fee for each row.
    used bigint not null default 0,
    -- What the released chunks would cost.
    retained bigint not null default 0,
    -- No lock lasts beyond the first time, and no link waits for its file beyond the second. Most writes skip both tables.
    locks_until bigint not null default 0,
    saves_until bigint not null default 0
);

-- Each change of a path. This table is also the list of changes for devices.
create table versions(
    owner text not null,
    seq bigint not null,
    path text not null,
    kind text not null,
    -- The hash of the list of chunks. Empty unless this is a file.
    content text not null,
    size bigint not null,
    -- The time that the device has named, and the time of the change.
    modified bigint not null,
    at bigint not null,
    -- For a deletion: the last version before it, which is the same for everything that was deleted together.
    as_of bigint not null default 0,
    primary key(owner, seq)
);
create index versions_path on versions(owner, path, seq);
create index versions_content on versions(owner, content);

-- The current version of each file and folder.
create table files(
    owner text not null,
    seq bigint not null,
    path text not null,
    kind text not null,
    content text not null,
    size bigint not null,
    modified bigint not null,
    at bigint not null,
    parent text not null,
    -- The properties of WebDAV as JSON.
    properties text not null default '[]',
    primary key(owner, path)
);
create index files_parent on files(owner, parent, path);

-- The chunks of each content. Copies and restored versions share these rows.
create table parts(
    owner text not null,
    content text not null,
    -- The offset after the last byte of the chunk.
    stop bigint not null,
    chunk text not null,
    primary key(owner, content, stop)
);
create index parts_chunk on parts(owner, chunk);

create table chunks(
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
create index chunks_released on chunks(owner, keep_until) where is_released = 1;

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

-- Objects that belong to no chunk, because they are being written or deleted.
create table loose_objects(
    object text primary key,
    -- 0 once the deletion has begun.
    delete_after bigint not null
);
create index loose_objects_due on loose_objects(delete_after);

create table shares(
    owner text not null,
    path text not null,
    token text not null unique,
    -- Set while the path of a link has no file: the time at which the link ends unless a file returns.
    ends bigint,
    primary key(owner, path)
);

create table locks(
    owner text not null,
    token text not null,
    path text not null,
    shared bigint not null,
    deep bigint not null,
    -- The client's description of itself as XML.
    holder text not null,
    expires bigint not null,
    primary key(owner, token)
);

-- The objects that a backup must contain: those of versions, and those of unfinished uploads.
create view referenced_objects as select object as name from chunks
where object is not null and (
    exists (select 1 from parts where parts.owner = chunks.owner and parts.chunk = chunks.hash)
    or exists (select 1 from holds where holds.owner = chunks.owner and holds.hash = chunks.hash)
);
