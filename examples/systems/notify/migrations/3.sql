-- No new in-app message of the user gets a number up to this one.
alter table users add column closed_seq bigint not null default 0;
