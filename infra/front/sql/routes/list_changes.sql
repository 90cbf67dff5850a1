-- The page ends where the first database has stopped reading. Copies made by a move count as rows that do not match.
return query
  select r.at, r.id, r.cursor, case when leasehold_front.database_of(r.change ->> 'queue') = r.database then r.change end,
    r.is_last or r.place = p_limit
  from (
    select a.database, (a.answer).*, row_number() over newest as place, bool_or((a.answer).is_last) over newest as is_beyond
    from leasehold_all.list_changes(p_filter, p_limit, p_cursor) a
    where not a.is_left_out
    window newest as (order by (a.answer).at desc, (a.answer).id desc rows between unbounded preceding and 1 preceding)
  ) r
  where r.is_beyond is not true
  order by r.place
  -- With an invalid limit, the databases must still be called, so that they refuse it.
  limit greatest(p_limit, 1);
