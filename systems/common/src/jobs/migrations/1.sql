create table jobs(
    id text primary key,
    queue text not null,
    payload text not null,
    due bigint not null,
    attempts bigint not null default 0,
    dead bigint not null default 0,
    error text,
    scheduled bigint not null default 0,
    owner text not null default '',
    cost bigint not null default 1,
    expires bigint,
    -- The deduplication key. It is cleared when the first attempt begins.
    key text,
    -- The random fencing token of the latest lease, or 0 if the job is not leased. While the job
    -- is leased, `due` is the time at which the lease expires.
    lease bigint not null default 0,
    -- The job's position in the fair queueing order, if it has been assigned one. Leasing the job
    -- moves the value from `turn` to `leased_turn`.
    turn bigint,
    leased_turn bigint
);
create index jobs_next on jobs(queue, coalesce(turn, due)) where dead = 0;
create index jobs_turns on jobs(queue, owner, turn) where turn is not null;
create index jobs_leased on jobs(queue, owner) where lease <> 0;
create index jobs_dead on jobs(id) where dead = 1;
create unique index jobs_keys on jobs(queue, key) where key is not null;

-- The highest turn that has been leased from each queue. New jobs get turns after this one.
create table job_queues(queue text primary key, turn bigint not null);

create table idempotency_keys(
    account text not null,
    key text not null,
    result text not null,
    at bigint not null,
    primary key(account, key)
);
create index idempotency_keys_at on idempotency_keys(at);
