create table owners(
    owner text primary key,
    -- The number of the last version.
    seq bigint not null default 0,
    -- The number of the last deletion that was purged. Devices that have not seen it must list their files again.
    floor bigint not null default 0,
    -- The bytes of all chunks and properties, and a fee for each row.
    used bigint not null default 0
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
-- One row for each object. Step 3 replaces this table.
create table chunks(
    owner text not null,
    -- Begins with the owner.
    object text primary key,
    hash text,
    size bigint not null,
    state text not null,
    -- Null once the sweep has found the chunk in use.
    keep_until bigint,
    unique(owner, hash)
);
create index chunks_due on chunks(owner, keep_until) where keep_until is not null;
create index chunks_purged on chunks(owner, size) where state = 'purged';
create table shares(
    owner text not null,
    path text not null,
    token text not null unique,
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
