-- A single row. New posts are pulled instead of pushed if their author has at least `pull_from`
-- followers. Posts with ids up to `horizon` are trimmed from the timelines.
create table settings(pull_from bigint not null, horizon bigint not null);
insert into settings values (10000, 0);

-- A single row with the last id that was handed out. All new ids come from this row.
create table id_sequence(last_id bigint not null);
insert into id_sequence values (0);

create table users(
    id bigint primary key,
    name text not null unique,
    created bigint not null,
    followers bigint not null default 0,
    following bigint not null default 0,
    posts bigint not null default 0,
    -- The time of the user's newest post, or 0.
    last_posted bigint not null default 0
);
create index users_active on users(last_posted, id);

create table follows(
    follower bigint not null,
    followed bigint not null,
    -- The sort key for the lists of followers and followed users, which show the newest follow
    -- first.
    id bigint not null default 0,
    shows_boosts bigint not null default 1,
    primary key(follower, followed)
);
create index follows_followed on follows(followed, follower);
create index follows_newest on follows(followed, id);

create table posts(
    id bigint primary key,
    author bigint not null,
    created bigint not null,
    -- The text, attachments, and other parts of the post that never change, as JSON.
    content text not null,
    reply_to bigint,
    boost_of bigint,
    -- How the post reaches followers. It is either 'pulled', or first 'pushing' and then 'pushed'.
    -- Readers pull all posts that are not 'pushed'.
    delivery text not null,
    likes bigint not null default 0,
    boosts bigint not null default 0,
    replies bigint not null default 0,
    -- The sum of the post's reactions for the ranking, stored as a `DecayedWeight`.
    weight bigint,
    has_media bigint not null default 0
);
create index posts_author on posts(author, id);
create index posts_pulled on posts(author, id) where delivery <> 'pushed';
create index posts_pushed on posts(author, id) where delivery <> 'pulled';
create index posts_created on posts(created, id);
create index posts_replies on posts(reply_to) where reply_to is not null;
create unique index posts_boosts on posts(boost_of, author) where boost_of is not null;
create index posts_media on posts(id) where has_media = 1;

create table hashtags(tag text not null, post bigint not null, primary key(tag, post));

-- All posts except the boosts of deleted posts, which stay in `posts` until a job deletes them.
create view visible as select * from posts
where boost_of is null or (select 1 from posts original where original.id = posts.boost_of) = 1;

-- The posts that belong in the timelines of their authors' followers.
create view fanned_out as select id, author from posts
where delivery <> 'pulled' and id > (select horizon from settings);

create table timelines(
    reader bigint not null,
    post bigint not null,
    author bigint not null,
    primary key(reader, post)
);

-- The deleted posts whose rows a job still has to remove from the timelines.
create table retractions(author bigint not null, post bigint not null, primary key(author, post));

-- A reaction that is undone keeps its row, so that repeating it does not add to the post's ranking
-- weight again.
create table reactions(
    sender bigint not null,
    post bigint not null,
    kind text not null,
    author bigint not null,
    active bigint not null,
    -- The sort key for the lists of likes and boosts, which show the newest reaction first.
    id bigint not null default 0,
    primary key(sender, post, kind)
);
create index reactions_post on reactions(post, kind, id);
create index reactions_sender on reactions(sender, kind, id);

create table notifications(
    id bigint not null,
    recipient bigint not null,
    kind text not null,
    sender bigint not null,
    -- The post that the notification is about, or 0 for a new follower.
    post bigint not null,
    created bigint not null,
    primary key(recipient, id),
    unique(post, recipient, sender, kind)
);

create table media(
    id bigint primary key,
    owner bigint not null,
    name text not null unique,
    -- Null while the file is being uploaded, and after it has been discarded.
    content_type text,
    description text not null default '',
    -- The bytes that count against the owner's quota.
    size bigint not null default 0,
    -- When the file is due for deletion, or null if a post uses it.
    expires bigint
);
create index media_expires on media(expires) where expires is not null;

-- The objects that a backup must contain.
create view referenced_objects as select name from media where content_type is not null;
