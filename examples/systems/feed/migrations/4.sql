-- The deleted posts whose rows a job still has to remove from the timelines.
create table retractions(author bigint not null, post bigint not null, primary key(author, post));
