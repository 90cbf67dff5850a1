-- The dashboard's sessions are signed cookies, so we only store those that were ended early.

-- leasehold.end_session: records a sign-out, and forgets the sessions that have expired since theirs.
-- Example: select leasehold.end_session('…', now() + interval '7 days');
create or replace function leasehold.end_session(p_session_id uuid, p_expires_at timestamptz) returns void
language plpgsql
security definer
as $$
begin
  insert into leasehold.ended_sessions (id, expires_at) values (p_session_id, p_expires_at) on conflict do nothing;
  perform leasehold.wait_for_standby_at_commit() where not found;
  -- The app's clock may be behind ours.
  delete from leasehold.ended_sessions s where s.id = any (array(
    select x.id from leasehold.ended_sessions x where x.expires_at < clock_timestamp() - interval '1 day' for update skip locked
  ));
end
$$;
comment on function leasehold.end_session is 'roles: service; internal';

-- leasehold.check_sessions: returns the app's id, and the ids of the sessions that were ended early.
-- Example: select * from leasehold.check_sessions();
create or replace function leasehold.check_sessions(out app_id uuid, out ended jsonb)
language plpgsql
stable
security definer
as $$
begin
  app_id := leasehold.app_id();
  ended := to_jsonb(array(select s.id from leasehold.ended_sessions s));
end
$$;
comment on function leasehold.check_sessions is 'roles: reader; internal';
