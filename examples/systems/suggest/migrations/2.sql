-- A person has a cookie and an address, and each of them counts once per phrase and hour.
alter table searches rename column person to address;
alter table searches add column cookie bigint;
create unique index searches_cookie on searches(phrase, cookie, hour);

-- The hash of the letters and digits of the phrase, so that an erasure finds all its spellings.
alter table searches add column form bigint;

-- `total` grows with each search. Nodes read the phrases that have just changed, and add what is new to them.
alter table phrases add column total bigint not null default 1;
alter table phrases add column changed_at bigint not null default 0;
create index phrases_changed_at on phrases(changed_at);

-- Blocked texts as hashes. The program moves the texts of the table `blocked` here, because that needs the key.
create table blocks(form bigint primary key, length bigint not null);

-- `version` grows with each command. `expired_at` is the time when old searches were last deleted.
create table state(version bigint not null, expired_at bigint not null);
insert into state values (0, 0);
