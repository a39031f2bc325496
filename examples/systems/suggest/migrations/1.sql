-- One row for each phrase, person, and hour. Phrases and people are hashes.
create table if not exists searches(
    phrase bigint not null,
    person bigint not null,
    hour bigint not null,
    picked boolean not null,
    primary key(phrase, person, hour)
);
create index if not exists searches_hour on searches(hour);

-- The text of phrases that enough people have searched for.
create table if not exists phrases(phrase bigint primary key, text text not null);

-- Phrases that are never suggested.
create table if not exists blocked(text text primary key);

-- The hash of the key, which must not change.
create table if not exists keys(id bigint primary key, hash bigint not null);
