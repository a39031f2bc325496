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
