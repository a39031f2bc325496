create table videos(
    id text primary key,
    owner text not null,
    title text not null,
    -- uploading, waiting, working, ready, or failed
    state text not null,
    error text,
    -- The number of bytes that count against the owner's quota.
    size bigint not null,
    attempt text,
    media text,
    likes bigint not null default 0,
    comments bigint not null default 0,
    -- These order the videos without relying on a clock. Publishing sets both from `counter`, and
    -- each update of `likes` sets `changed` again. Until then, `number` only orders the videos of
    -- one owner.
    number bigint not null,
    changed bigint not null default 0
);
create index videos_owner on videos(owner, number);
create index videos_newest on videos(number) where state = 'ready';
create index videos_changed on videos(changed) where state = 'ready';
create index videos_popular on videos(likes) where state = 'ready';
create index videos_title on videos(title, likes) where state = 'ready';

create table counter(value bigint not null);
insert into counter(value) values (0);

create table uploads(
    video text primary key references videos(id) on delete cascade,
    length bigint not null,
    received bigint not null default 0,
    parts bigint not null default 0,
    metadata text not null,
    origin text not null
);

create table parts(
    video text not null references videos(id) on delete cascade,
    start bigint not null,
    object text not null,
    primary key(video, start)
);

create table saga_steps(
    video text not null references videos(id) on delete cascade,
    attempt text not null,
    step text not null,
    -- running, done, or undone
    state text not null,
    percent bigint not null,
    primary key(video, attempt, step)
);

create table likes(
    video text not null references videos(id) on delete cascade,
    account text not null,
    liked bigint not null,
    -- The value of `liked` that is included in the sum in `videos.likes`. If the two columns
    -- differ, the sum has not caught up yet.
    counted bigint not null default 0,
    primary key(video, account)
);
create index likes_uncounted on likes(video) where liked <> counted;

create table comments(
    video text not null references videos(id) on delete cascade,
    number bigint not null,
    author text not null,
    text text not null,
    primary key(video, number)
);

create table subscriptions(subscriber text not null, owner text not null, primary key(subscriber, owner));

-- The objects that a backup must contain, which are the directory of each published video and the
-- parts of each original that is still needed.
create view referenced_objects as
select 'videos/' || id || '/' || attempt as name from videos where state = 'ready'
union all select object from parts;
