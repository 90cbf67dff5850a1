-- leasehold.wait: waits for a time, a signal, children or a person. Only this function decides a wait, under the lease and
-- the lock of the job. Signals and children just make the job due.
--
--   p_job_id, p_owner, p_fencing_token, p_name  as for leasehold.save_step
--   p_kind, p_options  and the result that each kind records:
--     sleep     no options and no result
--     signal    {"signals": 1 to 20 names}: {"signal", "payload", "by", "at"} of the first one that was sent in time
--     join      {"on_dead_child": continue (default), fail or wait}, with the name "<name of the spawn>/joined": a list of {"id",
--               "state", "result", "error", "result_problem"}, or null if it is long. See join.sql
--     question  {"question": up to 4,000 characters, "choices": 1 to 20 texts (optional)}: {"state": succeeded or
--               cancelled, "answer", "by"}
--   p_timeout_ms  0 to ten years; null: no limit. When it is over, the result is null. The first call fixes time and options.
--                 Later calls neither use nor check them
--
-- The outcome is one of:
--   saved, exists  the wait is over. Continue with state and result
--   suspended      the lease has ended. Stop the handler; the job is due again at run_at, or earlier. A repeat also returns
--                  this, never the result
--   cancelled      the job was cancelled while it ran, and has ended now
-- or a rejection by leasehold.enter_step. Raises LH001.
-- Example: select * from leasehold.wait('…', 'worker-7', 3, 'reply', 'signal', 60000, '{"signals": ["accepted"]}');
create or replace function leasehold.wait(
  p_job_id uuid,
  p_owner text,
  p_fencing_token bigint,
  p_name text,
  p_kind text,
  p_timeout_ms bigint default null,
  p_options jsonb default '{}'
)
returns leasehold.step_result
language plpgsql
security definer
set search_path = pg_catalog, pg_temp
set enable_seqscan = off
set jit = off
as $$
declare
  v_problem text;
  v_question_id uuid;
  a leasehold.step_result;
  e record;
  r leasehold.job_state;
  t leasehold.steps;
begin
  if p_kind is null or p_kind not in ('sleep', 'signal', 'join', 'question') then
    raise exception using errcode = 'LH001', message = 'kind: must be sleep, signal, join or question';
  end if;
  e := leasehold.enter_step(p_job_id, p_owner, p_fencing_token, p_name, p_kind);
  r := e.job;
  t := e.step;
  if e.rejection = 'lease_lost' then
    select case x.next_state when 'pending' then 'suspended' else x.next_state end, x.retry_at into a.outcome, a.run_at
    from leasehold.ended_attempt(p_job_id, p_owner, p_fencing_token, 'suspended') x;
    a.outcome := coalesce(a.outcome, e.rejection);
    return a;
  elsif e.rejection is not null then
    return leasehold.to_step_result(e.rejection, r, t);
  elsif r.cancel_requested_at is not null then
    return leasehold.suspend(p_job_id, p_name, null);
  end if;

  if t.state is null then
    -- Lists of signals and choices have the same rules as tags.
    v_problem := case
      when p_timeout_ms not between 0 and 316224000000 or p_kind = 'sleep' and p_timeout_ms is null
        then 'timeout_ms: must be between 0 and ten years'
      when jsonb_typeof(p_options) <> 'object' or octet_length(p_options::text) > 65536
        then 'options: give an object of at most 65536 bytes'
      when p_kind = 'signal' and (coalesce(p_options -> 'signals', '[]') = '[]'
        or leasehold.tags_problem(p_options -> 'signals') is not null)
        then 'signals: give 1 to 20 names of 1 to 100 characters'
      when p_options ->> 'on_dead_child' not in ('continue', 'fail', 'wait') then 'on_dead_child: must be continue, fail or wait'
      when p_kind = 'question' and char_length(coalesce(p_options ->> 'question', '')) not between 1 and 4000
        then 'question: give 1 to 4000 characters'
      when p_options -> 'choices' = '[]' or leasehold.tags_problem(p_options -> 'choices') is not null
        then 'choices: give 1 to 20 texts of 1 to 100 characters'
      else leasehold.unknown_name(p_options, case p_kind
        when 'signal' then '{signals}' when 'join' then '{on_dead_child}' when 'question' then '{question,choices}' else '{}'
      end::text[])
    end;
    if v_problem is not null then
      raise exception using errcode = 'LH001', message = v_problem;
    end if;
    t.state := 'open';
    t.until := clock_timestamp() + p_timeout_ms * interval '1 millisecond';
    t.options := p_options;
    if p_kind = 'join' then
      select coalesce(p_options, '{}') || jsonb_build_object('spawn', x.id) into t.options
      from leasehold.steps x
      where x.job_id = p_job_id and x.kind = 'spawn' and x.name || '/joined' = p_name;
      if not found then
        raise exception using errcode = 'LH001', message = 'name: no children were spawned with this name';
      end if;
    end if;
    perform leasehold.write_step(r, t);
    select x.* into t from leasehold.steps x where x.job_id = p_job_id and x.name = p_name;
    if p_kind = 'question' then
      -- A question is a child in the queue of its parent. It starts in the lane of people, so no worker ever gets it.
      v_question_id := leasehold.new_job_id();
      perform from leasehold.enqueue(v_question_id, r.queue, 'leasehold.question', t.options || jsonb_build_object('step', t.name),
        p_headers => jsonb_build_object('parent_id', r.job_id), p_actor => r.owner);
      insert into leasehold.children (parent_id, step_id, position, child_id, awaited_id, state)
      values (r.job_id, t.id, 1, v_question_id, v_question_id, 'open');
      update leasehold.job_state s set is_linked = true where s.job_id in (r.job_id, v_question_id);
      perform leasehold.bury(s, clock_timestamp(), r.owner, 'question',
        t.options - 'question' || jsonb_build_object('code', 'question', 'message', t.options ->> 'question'), 'escalated')
      from leasehold.job_state s
      where s.job_id = v_question_id;
    end if;
  end if;

  t := leasehold.decide_wait(t);
  if t.state = 'open' then
    return leasehold.suspend(p_job_id, p_name, t.until);
  end if;
  a := leasehold.write_step(r, t);
  if p_kind = 'question' then
    perform leasehold.drop_children(p_job_id);
  end if;
  return a;
end
$$;
comment on function leasehold.wait is 'roles: worker; front: job';

-- leasehold.decide_wait: returns an open wait with its final state and result, if it is over. A signal is taken here, so the
-- caller must store the step. Otherwise the wait stays open, and "until" says when to check again. Internal.
create or replace function leasehold.decide_wait(t leasehold.steps) returns leasehold.steps
language plpgsql
as $$
declare
  v_now constant timestamptz := clock_timestamp();
  g leasehold.signals;
  c leasehold.children;
begin
  if t.kind = 'signal' then
    g := leasehold.next_signal(t);
    if g.id is not null then
      update leasehold.signals x set taken = true, payload = null, payload_types = null where x.job_id = g.job_id and x.id = g.id;
      t.state := 'done';
      t.result := json_build_object('signal', g.name, 'payload', g.payload, 'by', g.actor, 'at', leasehold.iso(g.at));
      t.result_types := '{"payload": ' || g.payload_types::text || '}';
    end if;
  elsif t.kind = 'join' then
    t := leasehold.decide_join(t);
  elsif t.kind = 'question' then
    select x.* into c from leasehold.children x where x.parent_id = t.job_id and x.step_id = t.id;
    if c.state <> 'open' then
      t.state := 'done';
      t.result := json_build_object('state', c.state, 'answer', c.result, 'by', c.ended_by);
    elsif t.until <= v_now then
      -- An answer must not get lost. So wait for a person who has the question, or is claiming or answering it just now.
      t.until := coalesce(
        (
          select case s.lane when leasehold.lane('with_person') then s.run_at else t.until end
          from leasehold.job_state s
          where s.job_id = c.child_id
          for no key update skip locked
        ),
        v_now + interval '1 second'
      );
    end if;
  end if;
  if t.state = 'open' and t.until <= v_now then
    t.state := 'done';
  end if;
  return t;
end
$$;

-- leasehold.next_signal: the signal that a wait would take, or null. The time of sending decides, so it does not matter how late
-- the job resumes. Internal.
create or replace function leasehold.next_signal(t leasehold.steps) returns leasehold.signals
language sql
stable
as $$
  select x.*
  from leasehold.signals x
  where x.job_id = t.job_id and not x.taken and x.name = any (array(select jsonb_array_elements_text(t.options -> 'signals')))
    and x.at <= coalesce(t.until, 'infinity') and t.name = coalesce(x.step, t.name)
  order by x.position
  limit 1
$$;

-- leasehold.suspend: ends the lease of a job that waits at a step, or pauses (p_name is empty). The attempt does not count,
-- and the wait does not use up the retry budget. Returns suspended, or cancelled. The caller has locked its row. Internal.
-- A wait without an end is due after a year. Its handler then finds nothing new, and waits again.
create or replace function leasehold.suspend(p_job_id uuid, p_name text, p_until timestamptz)
returns leasehold.step_result
language plpgsql
as $$
declare
  v_now constant timestamptz := clock_timestamp();
  a leasehold.step_result;
  r leasehold.job_state;
begin
  select s.* into r from leasehold.job_state s where s.job_id = p_job_id;
  if r.cancel_requested_by is not null then
    a.outcome := 'cancelled';
    perform leasehold.end_attempt(r, v_now, r.owner, 'suspended', 'cancelled', null, null, jsonb_build_object('name', p_name));
    perform leasehold.end_cancelled(r, r.cancel_requested_by, r.cancel_reason);
    return a;
  end if;
  a.outcome := 'suspended';
  a.run_at := greatest(v_now, least(p_until, v_now + interval '366 days'));
  perform leasehold.end_attempt(r, v_now, r.owner, 'suspended', 'pending', a.run_at, null, jsonb_build_object('name', p_name));
  perform leasehold.requeue(p_job_id, a.run_at, r.attempt - 1, r.unknown_failures, r.lease_expiries, p_name);
  update leasehold.job_state s set retry_until = a.run_at + leasehold.retry_budget(p_job_id) where s.job_id = p_job_id;
  return a;
end
$$;
