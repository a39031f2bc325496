create table if not exists jobs(
    id text primary key,
    queue text not null,
    payload text not null,
    due bigint not null,
    attempts bigint not null default 0,
    dead bigint not null default 0,
    error text
);
create index if not exists jobs_due on jobs(queue, dead, due);
create table if not exists seen(key text primary key, at bigint not null);
