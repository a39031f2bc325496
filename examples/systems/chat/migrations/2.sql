-- Older attachments have no owner, and count for no quota.
alter table attachments add column owner text;
alter table attachments add column size bigint;
