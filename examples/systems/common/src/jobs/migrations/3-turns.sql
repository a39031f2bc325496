alter table jobs add column owner text not null default '';
alter table jobs add column cost bigint not null default 1;
alter table jobs add column expires bigint;
-- Only until the first attempt begins.
alter table jobs add column key text;
-- A random number, or 0 if no worker has the job. `due` is the end of the lease.
alter table jobs add column lease bigint not null default 0;
-- The position in the fair order, while the job waits and after it was leased.
alter table jobs add column turn bigint;
alter table jobs add column leased_turn bigint;

drop index jobs_due;
drop index jobs_dead;
create index jobs_next on jobs(queue, coalesce(turn, due)) where dead = 0;
create index jobs_turns on jobs(queue, owner, turn) where turn is not null;
create index jobs_leased on jobs(queue, owner) where lease <> 0;
create index jobs_dead on jobs(id) where dead = 1;
create unique index jobs_keys on jobs(queue, key) where key is not null;

-- The latest turn that was leased.
create table job_queues(queue text primary key, turn bigint not null);
