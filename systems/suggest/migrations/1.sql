-- Phrases, cookies, and addresses are stored as hashes. The primary key and the unique index let
-- each address and each cookie count only once per phrase and hour.
create table searches(
    phrase bigint not null,
    address bigint not null,
    hour bigint not null,
    picked boolean not null,
    cookie bigint not null,
    -- The hash of the phrase's normalized form, which lets an erasure find all its spellings.
    form bigint not null,
    primary key(phrase, address, hour)
);
create unique index searches_cookie on searches(phrase, cookie, hour);
-- Retention deletes searches in this order. There are no ties, so all nodes find the same cutoff.
create index searches_age on searches(hour, phrase, address);
create index searches_form on searches(form);

-- The text of phrases that enough users have searched for.
create table phrases(
    phrase bigint primary key,
    text text not null,
    -- The sum of the weights of the searches since the phrase became public. Nodes poll for
    -- changed phrases, and add the growth of this total to the weight in their index.
    total bigint not null default 1,
    changed_at bigint not null default 0
);
create index phrases_changed_at on phrases(changed_at);

-- The hash and the length of each blocked phrase, in its normalized form.
create table blocks(form bigint primary key, length bigint not null);

-- A fingerprint of the secret key. A node with a different key refuses to start.
create table keys(id bigint primary key, hash bigint not null);

-- An operator's command increases `version` to make all nodes apply it. `expired_at` is when a node
-- last began the daily deletion of expired searches.
create table state(version bigint not null, expired_at bigint not null);
insert into state values (0, 0);
