create table conversations(
    id text primary key,
    -- Only groups have a title and an owner.
    title text,
    owner text,
    last_seq bigint not null default 0,
    -- Grows with each change of the members or their receipts.
    members_version bigint not null default 0,
    -- The last message that a round of push messages has covered, and the end of the pause after that round.
    pushed_seq bigint not null default 0,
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

-- The members who have left a group or were removed from it. They get their receipts back if they return.
create table former_members(
    member text not null,
    conversation text not null,
    delivered bigint not null,
    read bigint not null,
    -- Whether they have left by themselves, and have not allowed the owner to add them again.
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

-- One row. A node that finds that commits were lost gives it a new random name.
create table failovers(name text not null);
insert into failovers(name) values ('0');
