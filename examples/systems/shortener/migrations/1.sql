create table if not exists urls(
    code text primary key,
    url text not null,
    created_at bigint not null,
    expires_at bigint,
    permanent bigint not null
);
create index if not exists urls_created_at on urls(created_at);

-- One row for each click. `network` is the address without its last part.
create table if not exists clicks(
    id bigint primary key,
    code text not null,
    at bigint not null,
    agent text not null,
    network text not null,
    referrer text not null
);
create index if not exists clicks_code on clicks(code, at);

create table if not exists clicks_by_minute(
    code text not null,
    minute bigint not null,
    clicks bigint not null,
    primary key(code, minute)
);

-- The next number of each counter. A node reserves many numbers at once.
create table if not exists ranges(name text primary key, next bigint not null);

-- Random values that all nodes share.
create table if not exists secrets(name text primary key, value text not null);
