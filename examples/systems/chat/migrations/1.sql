create table conversations(
    id text primary key,
    -- Only groups have a title and an owner.
    title text,
    owner text,
    last_seq bigint not null default 0,
    -- Grows with each change of the members or their receipts.
    members_version bigint not null default 0
);
create table members(
    conversation text not null,
    person text not null,
    delivered bigint not null default 0,
    read bigint not null default 0,
    primary key(conversation, person)
);
create index members_person on members(person, conversation);
create table messages(
    conversation text not null,
    seq bigint not null,
    sender text not null,
    client_id text,
    -- The content as JSON.
    data text not null,
    at bigint not null,
    primary key(conversation, seq),
    unique(conversation, sender, client_id)
);
create table attachments(id text primary key, conversation text not null, type text not null);
