create table conversations(
    id text primary key,
    -- Only groups have a title and an owner.
    title text,
    owner text,
    last_seq bigint not null default 0,
    -- Incremented whenever the members or their receipts change, which makes nodes reload them.
    members_version bigint not null default 0,
    -- The last message that a round of push messages has covered.
    pushed_seq bigint not null default 0,
    -- The time before which no further round of push messages is sent.
    push_paused_until bigint not null default 0
);

create table members(
    conversation text not null,
    member text not null,
    delivered bigint not null default 0,
    read bigint not null default 0,
    primary key(conversation, member)
);
create index members_member on members(member, conversation);

-- The users who have left a group or were removed from it. Their receipts are kept here, and are
-- restored if they are added again.
create table former_members(
    member text not null,
    conversation text not null,
    delivered bigint not null,
    read bigint not null,
    -- 1 if the user left voluntarily, and has not yet allowed the owner to add them again.
    has_left bigint not null,
    primary key(member, conversation)
);

create table blocks(blocker text not null, blocked text not null, primary key(blocker, blocked));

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

create table attachments(
    id text primary key,
    conversation text not null,
    type text not null,
    owner text not null,
    size bigint not null,
    -- Whether a message refers to the attachment.
    is_sent bigint not null,
    at bigint not null
);
create index attachments_owner on attachments(owner, id);

-- The objects that a backup must contain.
create view referenced_objects as select 'attachments/' || id as name from attachments;

-- A single row, whose name is part of the epoch. When a node finds that the database has lost
-- commits, it stores a new random name, which makes all clients reload their history.
create table failovers(name text not null);
insert into failovers(name) values ('0');
