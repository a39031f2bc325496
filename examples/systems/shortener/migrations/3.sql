-- The clicks of a link in a minute. Each process (`writer`) has its own rows, so nodes never wait for each other.
-- `last_write` identifies the last increment, so that its retry is not counted again.
-- Writer 0 is for increments that are never retried, and minute 0 has the sum of all old minutes.
create table click_counts(
    link text not null,
    minute bigint not null,
    writer bigint not null,
    last_write bigint not null,
    clicks bigint not null,
    primary key(link, minute, writer)
);
insert into click_counts select link, minute, 0, 0, clicks from clicks_by_minute;
drop table clicks_by_minute;

-- For retention.
create index click_counts_minute on click_counts(minute) where minute > 0;
create index clicks_at on clicks(at);
create index urls_public on urls(by_team) where by_team = 0;
