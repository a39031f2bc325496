drop index members_person;
alter table members rename column person to member;
create index members_member on members(member, conversation);

create table blocks(blocker text not null, blocked text not null, primary key(blocker, blocked));

-- The last message that a round of push messages has covered, and the end of the pause after that round.
alter table conversations add column pushed_seq bigint not null default 0;
alter table conversations add column push_paused_until bigint not null default 0;

-- Whether a message refers to the attachment.
alter table attachments add column is_sent bigint not null default 1;
alter table attachments add column at bigint not null default 0;
create index attachments_owner on attachments(owner, id);

-- One row. A node that finds that commits were lost gives it a new random name.
create table failovers(name text not null);
insert into failovers(name) values ('0');
