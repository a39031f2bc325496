create table turns(owner text primary key, video text unique);
