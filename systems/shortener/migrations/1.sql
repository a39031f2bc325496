create table urls(
    -- The link's code, or `code@domain` if the link is not in the default domain.
    name text primary key,
    url text not null,
    created_at bigint not null,
    expires_at bigint,
    permanent bigint not null,
    -- Clicks and tags refer to this id instead of the name, so that a later link with the same code
    -- does not inherit them.
    id text not null,
    domain text not null default '',
    title text not null default '',
    starts_at bigint,
    max_clicks bigint,
    forward_query bigint not null default 1,
    crawlable bigint not null default 0,
    by_team bigint not null default 1,
    -- The redirect rules as JSON.
    rules text not null default '[]'
);
create index urls_created_at on urls(created_at);
create unique index urls_id on urls(id);
create index urls_crawlable on urls(domain) where crawlable = 1;
-- These indexes are for counting anonymous links, and for finding those that have expired.
create index urls_public on urls(by_team) where by_team = 0;
create index urls_public_expiry on urls(expires_at) where by_team = 0 and expires_at is not null;

create table tags(link text not null, tag text not null, primary key(link, tag));
create index tags_tag on tags(tag);

-- The default domain's name is the empty string. `redirects` is JSON with the URLs to which the
-- domain redirects visits that match no link.
create table domains(name text primary key, redirects text not null);

-- The details of individual clicks. `network` is the visitor's IP address, shortened to its first
-- 24 bits (48 for IPv6).
create table clicks(
    id bigint primary key,
    link text not null,
    at bigint not null,
    agent text not null,
    network text not null,
    referrer text not null,
    domain text not null default '',
    url text not null default ''
);
create index clicks_link on clicks(link, at);
create index clicks_at on clicks(at);

-- The number of clicks on a link in one minute. Each process (`writer`) has its own rows, so that
-- nodes do not wait for each other's row locks. `last_write` is the id of the last increment, so
-- that a retry is not counted twice. Writer 0 is shared, and is for increments that are never
-- retried. Minute 0 holds the sum of all old minutes that have been rolled up.
create table click_counts(
    link text not null,
    minute bigint not null,
    writer bigint not null,
    last_write bigint not null,
    clicks bigint not null,
    primary key(link, minute, writer)
);
create index click_counts_minute on click_counts(minute) where minute > 0;

-- The next unreserved number of the counter from which codes are made. A node reserves a whole
-- range of numbers at once.
create table ranges(name text primary key, next bigint not null);

-- The secret that shuffles the codes, which all nodes share. There is one row for each database
-- epoch.
create table secrets(name text primary key, value text not null);
