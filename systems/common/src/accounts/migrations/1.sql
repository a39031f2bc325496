create table accounts(
    name text primary key,
    role text not null,
    password text,
    generation bigint not null default 0,
    disabled bigint not null default 0
);

create table account_tokens(
    hash text primary key,
    account text not null,
    purpose text not null,
    issued bigint not null,
    expires bigint,
    grantor text,
    parent text
);
create index account_tokens_account on account_tokens(account, issued);
create index account_tokens_grantor on account_tokens(grantor);
create index account_tokens_parent on account_tokens(parent);

create table account_devices(
    account text not null,
    hash text not null,
    is_browser bigint not null,
    expires bigint not null,
    primary key (account, hash)
);

create table account_secrets(name text primary key, value text not null);
