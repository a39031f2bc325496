-- For deleting the expired links of anonymous clients.
create index urls_public_expiry on urls(expires_at) where by_team = 0 and expires_at is not null;
