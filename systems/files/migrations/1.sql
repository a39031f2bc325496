create table owners(
    owner text primary key,
    -- The number of the owner's latest version.
    seq bigint not null default 0,
    -- The version of the newest deletion record that was purged. Devices that have not seen that
    -- deletion must list their files again.
    floor bigint not null default 0,
    -- The used quota in bytes. It covers chunks and properties, plus a fixed charge for each row.
    used bigint not null default 0,
    -- What the released chunks that still await deletion would cost if they counted toward the
    -- quota.
    retained bigint not null default 0,
    -- The times by which all of the owner's locks expire, and all suspended share links end. After
    -- those times, writes need not check the `locks` and `shares` tables for them.
    locks_until bigint not null default 0,
    saves_until bigint not null default 0
);

-- One row for each change to a path. This table is both the history and the change log from which
-- devices sync.
create table versions(
    owner text not null,
    seq bigint not null,
    path text not null,
    kind text not null,
    -- The hash of the list of chunks. Empty unless this is a file.
    content text not null,
    size bigint not null,
    -- The modification time that the client has supplied.
    modified bigint not null,
    -- When the server stored the change.
    at bigint not null,
    -- For a deletion, the last version before it. Everything that was deleted together has the same
    -- value, so that it can be restored together.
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
    -- The properties that WebDAV clients have set, as JSON.
    properties text not null default '[]',
    primary key(owner, path)
);
create index files_parent on files(owner, parent, path);

-- The list of chunks that makes up each file content. Copies and restored versions share these
-- rows.
create table parts(
    owner text not null,
    content text not null,
    -- The offset in the file just after the chunk's last byte.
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
    -- The time until which a released chunk is kept, because database backups may refer to it.
    keep_until bigint not null default 0,
    -- 1 if the content could not be read or did not match the hash. The next upload of the chunk
    -- then replaces it.
    is_damaged bigint not null default 0,
    -- The last database epoch in which the chunk's object was known to exist.
    epoch text not null,
    -- A large chunk is stored in the object store under the name `object`, and a small one in
    -- `inline`.
    object text,
    inline bytea,
    primary key(owner, hash)
);
create index chunks_released on chunks(owner, keep_until) where is_released = 1;

-- Holds keep the chunks of unfinished uploads from being garbage collected.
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
    -- When the object is due for deletion, or 0 once its deletion has begun.
    delete_after bigint not null
);
create index loose_objects_due on loose_objects(delete_after);

create table shares(
    owner text not null,
    path text not null,
    token text not null unique,
    -- Null for an active link. When the shared file is deleted or moved, the link is suspended, and
    -- ends at this time unless a file returns to its path.
    ends bigint,
    primary key(owner, path)
);

create table locks(
    owner text not null,
    token text not null,
    path text not null,
    shared bigint not null,
    deep bigint not null,
    -- The `owner` XML element with which the client has described itself.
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
