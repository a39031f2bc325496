-- The job queue now schedules the videos, so each waiting video needs a job.
insert into jobs(id, queue, payload, owner, due)
select 'video-' || id, 'probe', '"' || id || '"', 'account:' || owner, 0 from videos
where state = 'waiting' and id not in (select video from turns where video is not null);
update jobs set queue = 'probe' where queue = 'saga';
drop table turns;

create table saga_steps(
    video text not null references videos(id) on delete cascade,
    attempt text not null,
    step text not null,
    -- running, done, or undone
    state text not null,
    percent bigint not null,
    primary key(video, attempt, step)
);
insert into saga_steps(video, attempt, step, state, percent)
select video, attempt,
    case step when 0 then 'fetch' when 1 then 'probe' when 2 then 'transcode'
        when 3 then 'store' when 4 then 'publish' else 'announce' end,
    state, percent
from steps;
drop table steps;

alter table likes rename column person to account;
alter table comments rename column person to author;
alter table subscriptions rename column person to subscriber;
