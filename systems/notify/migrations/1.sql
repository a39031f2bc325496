create table users(
    name text primary key,
    zone text,
    quiet_from text,
    quiet_to text,
    email text,
    phone text,
    -- The sequence number of the user's newest in-app message.
    last_seq bigint not null default 0,
    -- New in-app messages must get a higher sequence number than this. A reader of several
    -- inboxes raises it, so that no message can appear behind the reader's position.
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

-- One row for each event and channel. The id is the event's id, followed by `-` and the channel.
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
    -- When the delivery was sent, if it counts against the push rate limit.
    counted bigint,
    -- The id of the digest that contains this delivery.
    digest text,
    -- For an in-app message, its sequence number in the recipient's inbox.
    seq bigint,
    -- The time after which the delivery is no longer sent.
    expires bigint
);
create index deliveries_recipient on deliveries(recipient, id);
create index deliveries_held on deliveries(recipient) where state = 'held';
create index deliveries_counted on deliveries(recipient, counted) where counted is not null;
create index deliveries_digest on deliveries(digest) where digest is not null;
create unique index deliveries_inbox on deliveries(recipient, seq) where seq is not null;

-- Each recipient's open digest, to which more messages can still be added.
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
