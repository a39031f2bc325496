-- Phrases and users are hashes. A user has a cookie and an address, and each of them counts once per phrase and hour.
create table searches(
    phrase bigint not null,
    address bigint not null,
    hour bigint not null,
    picked boolean not null,
    cookie bigint not null,
    -- The hash of the letters and digits of the phrase, so that an erasure finds all its spellings.
    form bigint not null,
    primary key(phrase, address, hour)
);
create unique index searches_cookie on searches(phrase, cookie, hour);
-- Retention deletes searches in this order. It is total, so all nodes find the same boundary.
create index searches_age on searches(hour, phrase, address);
create index searches_form on searches(form);

-- The text of phrases that enough users have searched for.
create table phrases(
    phrase bigint primary key,
    text text not null,
    -- Grows with each search. Nodes read the phrases that have just changed, and add what is new to them.
    total bigint not null default 1,
    changed_at bigint not null default 0
);
create index phrases_changed_at on phrases(changed_at);

-- The hashes of the phrases that are never suggested.
create table blocks(form bigint primary key, length bigint not null);

-- The hash of the key, which must not change.
create table keys(id bigint primary key, hash bigint not null);

-- `version` grows with each command. `expired_at` is the time when old searches were last deleted.
create table state(version bigint not null, expired_at bigint not null);
insert into state values (0, 0);
