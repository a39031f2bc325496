-- Clicks and tags belong to the id of a link, so a later link with the same code does not inherit them.
alter table urls add column id text not null default '';
update urls set id = code;
create unique index urls_id on urls(id);
alter table clicks rename column code to link;
alter table clicks_by_minute rename column code to link;

-- The name is the code, or `code@domain` outside of the default domain.
alter table urls rename column code to name;
alter table urls add column domain text not null default '';
alter table urls add column title text not null default '';
alter table urls add column starts_at bigint;
alter table urls add column max_clicks bigint;
alter table urls add column forward_query bigint not null default 1;
alter table urls add column crawlable bigint not null default 0;
-- Nobody knows who created the earlier links, so strangers must not take their codes.
alter table urls add column by_team bigint not null default 1;
-- JSON.
alter table urls add column rules text not null default '[]';
create index urls_crawlable on urls(domain) where crawlable = 1;

alter table clicks add column domain text not null default '';
alter table clicks add column url text not null default '';

create table tags(link text not null, tag text not null, primary key(link, tag));
create index tags_tag on tags(tag);

-- The default domain has the name ''. `redirects` is JSON.
create table domains(name text primary key, redirects text not null);
