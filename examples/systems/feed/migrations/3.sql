drop view visible;

alter table people rename to users;
alter table timelines rename column person to reader;
alter table reactions rename column person to sender;
alter table notifications rename column person to recipient;

-- The time of the user's newest post, or 0.
alter table users add column last_posted bigint not null default 0;
update users set last_posted = (select max(created) from posts where author = users.id) where posts > 0;
create index users_active on users(last_posted, id);

-- Follows and reactions get ids, so that their lists have the newest first.
alter table follows add column id bigint not null default 0;
alter table follows add column shows_boosts bigint not null default 1;
update follows set id = numbered.number
from (select follower, followed, row_number() over (order by follower, followed) as number from follows) numbered
where numbered.follower = follows.follower and numbered.followed = follows.followed;
create index follows_newest on follows(followed, id);

alter table reactions add column id bigint not null default 0;
update reactions set id = numbered.number
from (select sender, post, kind, row_number() over (order by post, sender) as number from reactions) numbered
where numbered.sender = reactions.sender and numbered.post = reactions.post and numbered.kind = reactions.kind;
drop index reactions_post;
create index reactions_post on reactions(post, kind, id);
create index reactions_sender on reactions(sender, kind, id);

alter table posts add column has_media bigint not null default 0;
update posts set has_media = 1 where content like '%"media":[{%';
create index posts_media on posts(id) where has_media = 1;

create table hashtags(tag text not null, post bigint not null, primary key(tag, post));

-- One row, from which all ids come.
create table id_sequence(last_id bigint not null);
insert into id_sequence select max(id) from (
    select last_post as id from settings
    union all select max(id) from users
    union all select max(id) from notifications
    union all select max(id) from media
) largest;
alter table settings drop column last_post;

insert into storage_usage(account, bytes)
select cast(owner as text), sum(case when size < 4096 then 4096 else size end) from media where size > 0 group by owner;
drop index media_owner;

-- The boosts of a deleted post are hidden until a job has deleted them.
create view visible as select * from posts
where boost_of is null or (select 1 from posts original where original.id = posts.boost_of) = 1;

-- The posts that belong in the timelines of their authors' followers.
create view fanned_out as select id, author from posts
where delivery <> 'pulled' and id > (select horizon from settings);
