-- Nothing announces that a database is back. So after any recent failure, ask for another look soon.
declare
  v_kept constant jsonb := nullif(current_setting('leasehold_front.next_wake', true), '');
  v_at timestamptz := v_kept ->> 'at';
begin
  if v_kept -> 'asked' is distinct from jsonb_build_array(statement_timestamp(), p_served) then
    select min(a.answer) into v_at from leasehold_all.next_wake(p_served) a;
  end if;
  if to_timestamp(pg_sequence_last_value('leasehold_front.last_failure')) > statement_timestamp() - interval '10 seconds' then
    return least(v_at, clock_timestamp() + interval '5 seconds');
  end if;
  return v_at;
end;
