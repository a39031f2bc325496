-- Makes PostgreSQL sort paths by their bytes, as SQLite does. A folder is then a range of an index.
alter table files alter column path type text collate "C";
alter table versions alter column path type text collate "C";
alter table shares alter column path type text collate "C";
alter table locks alter column path type text collate "C";
