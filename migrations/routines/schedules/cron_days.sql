-- In cron, a day of the month and a weekday each add their own days. So "0 9 1-7 * MON", which
-- people write for the first Monday, runs on ten or eleven days a month. We refuse such a line when
-- it is new. One that is already stored keeps firing, and is reported as the problem ambiguous_cron.

-- leasehold.has_ambiguous_days: returns true if a cron expression has a range of seven days of the
-- month, and also a weekday. Internal.
create or replace function leasehold.has_ambiguous_days(p_cron text) returns boolean
language sql
immutable
as $$
  select exists (
    select
    from regexp_match(p_cron, e'^\\s*\\S+\\s+\\S+\\s+(\\S*-\\S*)\\s+\\S+\\s+(\\S+)\\s*$') f (fields),
      regexp_matches(f.fields[1], '(?<![^,])0*([0-9]{1,2})-0*([0-9]{1,2})(?![^,])', 'g') r (days)
    where f.fields[2] <> '*' and r.days[2]::int - r.days[1]::int = 6
  )
$$;

-- leasehold.new_cron_problem: returns why the schedule p_name can't get the expression p_cron, or
-- null. An expression that an earlier deploy has declared is accepted, so that a rollback starts.
-- Internal.
create or replace function leasehold.new_cron_problem(p_name text, p_cron text) returns text
language plpgsql
stable
as $$
begin
  if not leasehold.has_ambiguous_days(p_cron) or exists (
    select from leasehold.code_versions v
    where v.schedules -> p_name ->> 'cron' = p_cron and v.first_seen_at < transaction_timestamp()
  ) then
    return null;
  end if;
  return format('cron: "%s" would run the schedule "%s" on each of those seven days, and also on each such weekday. '
    'To run it once a month, write "*" for the days, and number the weekday. '
    'For example, "0 9 * * MON#1" is the first Monday, "TUE#2" the second Tuesday, and "FRI#L" the last Friday. '
    'If you mean both, list the seven days with commas',
    p_cron, p_name);
end
$$;
