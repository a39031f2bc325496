-- Retention deletes searches in this order. It is total, so all nodes find the same boundary.
drop index searches_hour;
create index searches_age on searches(hour, phrase, address);

-- For erasing all spellings of a phrase.
create index searches_form on searches(form);
