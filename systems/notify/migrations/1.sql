create table users(
    name text primary key,
    zone text,
    quiet_from text,
    quiet_to text,
    email text,
    phone text,
    -- The number of the newest in-app message.
    last_seq bigint not null default 0,
    -- No new in-app message of the user gets a number up to this one.
    closed_seq bigint not null default 0
);

-- The type `*` stands for all types.
create table preferences(
    recipient text not null,
    type text not null,
    channel text not null,
    mode text not null,
    primary key(recipient, type, channel)
);

create table templates(
    type text not null,
    channel text not null,
    title text not null,
    text text not null,
    primary key(type, channel)
);

-- One row for each event and channel. The id consists of both.
create table deliveries(
    id text primary key,
    channel text not null,
    recipient text not null,
    type text not null,
    priority bigint not null,
    title text not null,
    text text not null,
    tags text not null,
    at bigint not null,
    trace text,
    state text not null default 'queued',
    provider text,
    -- The time at which the limit of push messages has counted it.
    counted bigint,
    -- The id of the digest that contains it.
    digest text,
    -- Its number among the in-app messages of the recipient.
    seq bigint,
    -- The time after which the delivery is no longer sent.
    expires bigint
);
create index deliveries_recipient on deliveries(recipient, id);
create index deliveries_held on deliveries(recipient) where state = 'held';
create index deliveries_counted on deliveries(recipient, counted) where counted is not null;
create index deliveries_digest on deliveries(digest) where digest is not null;
create unique index deliveries_inbox on deliveries(recipient, seq) where seq is not null;

-- The digest that a recipient's messages can still join.
create table digests(recipient text primary key, id text not null, size bigint not null);

insert into templates(type, channel, title, text) values
    ('message', 'push', '{{ title | default }}', '{{ message }}'),
    ('message', 'app', '{{ title | default }}', '{{ message }}'),
    ('shipped', 'push', 'Order shipped', 'Order {{ order }} is on its way.'),
    ('shipped', 'sms', '', 'Your order {{ order }} has left our warehouse.'),
    ('shipped', 'mail', 'Your order {{ order }} has shipped', 'Hello {{ person | title }}, order {{ order }} is on its way to you.'),
    ('shipped', 'app', 'Order shipped', 'Order {{ order }} is on its way.'),
    ('liked', 'push', 'New like', '{{ by }} likes your photo.'),
    ('liked', 'app', 'New like', '{{ by }} likes your photo.'),
    ('code', 'sms', '', 'Your sign-in code is {{ code }}.');
