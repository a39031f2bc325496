-- Whether a file has lost its metadata: `pending`, `done`, or `refused`. Files that are already
-- stored are cleaned on their first download.
alter table attachments add column cleaning text not null default 'pending';
