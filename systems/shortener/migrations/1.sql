create table urls(
    -- The code, or `code@domain` outside of the default domain.
    name text primary key,
    url text not null,
    created_at bigint not null,
    expires_at bigint,
    permanent bigint not null,
    -- Clicks and tags belong to the id of a link, so a later link with the same code does not inherit them.
    id text not null,
    domain text not null default '',
    title text not null default '',
    starts_at bigint,
    max_clicks bigint,
    forward_query bigint not null default 1,
    crawlable bigint not null default 0,
    by_team bigint not null default 1,
    -- JSON.
    rules text not null default '[]'
);
create index urls_created_at on urls(created_at);
create unique index urls_id on urls(id);
create index urls_crawlable on urls(domain) where crawlable = 1;
-- For counting the links of anonymous clients, and for deleting those that have expired.
create index urls_public on urls(by_team) where by_team = 0;
create index urls_public_expiry on urls(expires_at) where by_team = 0 and expires_at is not null;

create table tags(link text not null, tag text not null, primary key(link, tag));
create index tags_tag on tags(tag);

-- The default domain has the name ''. `redirects` is JSON.
create table domains(name text primary key, redirects text not null);

-- One row for each click. `network` is the address without its last part.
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
create index click_counts_minute on click_counts(minute) where minute > 0;

-- The next number of each counter. A node reserves many numbers at once.
create table ranges(name text primary key, next bigint not null);

-- Random values that all nodes share.
create table secrets(name text primary key, value text not null);
