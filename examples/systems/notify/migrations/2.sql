alter table people rename to users;
-- `user` is a keyword of PostgreSQL.
alter table preferences rename column person to recipient;
alter table deliveries rename column person to recipient;
alter table digests rename column person to recipient;

-- The time after which the delivery is no longer sent.
alter table deliveries add column expires bigint;

drop index deliveries_counted;
create index deliveries_counted on deliveries(recipient, counted) where counted is not null;

-- Urgent in-app messages no longer wait in a queue.
update jobs set queue = 'app' where queue = 'urgent app';
