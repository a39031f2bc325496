drop table seen;
alter table jobs add column scheduled bigint not null default 0;
create index jobs_dead on jobs(due) where dead = 1;
create table idempotency_keys(
    account text not null,
    key text not null,
    result text not null,
    at bigint not null,
    primary key(account, key)
);
create index idempotency_keys_at on idempotency_keys(at);
