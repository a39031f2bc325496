-- Make PostgreSQL sort paths by their bytes, as SQLite does, so that everything in a folder forms
-- one contiguous range of an index.
alter table files alter column path type text collate "C";
alter table versions alter column path type text collate "C";
alter table shares alter column path type text collate "C";
alter table locks alter column path type text collate "C";
