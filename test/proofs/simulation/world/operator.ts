import { callSql, callValue } from '../../../../shared/database/call-sql.ts';
import type { Actor, Steps } from './actor.ts';
import { short } from './producer.ts';

/** A person who pauses queues, cancels and edits jobs, and retries or cancels dead jobs. */
export async function* operate(actor: Actor): Steps {
  const { random, world, name } = actor;
  for (;;) {
    yield* actor.pause(random.between(3, 15));
    const act = random.weighted({ pause: 1, cancel: 4, edit: 3, dead: 6 });
    if (act === 'pause') {
      const queue = random.pick(world.weather.queues) ?? 'plain';
      yield* actor.ask(`pause ${queue}`, (sql) =>
        callValue(sql, 'set_queue_paused', { queue, paused: true, actor: name }),
      );
      yield* actor.pause(random.between(5, 30));
      yield* actor.ask(`resume ${queue}`, (sql) =>
        callValue(sql, 'set_queue_paused', { queue, paused: false, actor: name }),
      );
      continue;
    }
    if (act === 'dead') {
      yield* resolveDead(actor);
      continue;
    }
    const jobId = random.pick([...world.accepted].slice(-12));
    if (jobId === undefined) continue;
    if (act === 'cancel') {
      yield* actor.ask(`cancel ${short(jobId)}`, (sql) =>
        callValue(sql, 'cancel', { job_id: jobId, actor: name, reason: 'r' }),
      );
    } else {
      const priority = random.pick(['urgent', 'low'] as const);
      const runAt = new Date(world.now + random.between(-1000, 3000)).toISOString();
      yield* actor.ask(`edit ${short(jobId)}`, (sql) =>
        callValue(sql, 'edit_job', {
          job_id: jobId,
          run_at: null,
          priority: null,
          actor: name,
          ...(random.chance(0.5) ? { priority } : { run_at: runAt }),
        }),
      );
    }
  }
}

async function* resolveDead(actor: Actor): Steps {
  const { random, name } = actor;
  const dead = yield* actor.ask('list the dead jobs', async (sql) => {
    const rows = await sql.query<{ job_id: string }>(
      'select job_id from leasehold.dead_jobs order by dead_at, job_id limit 4',
      [],
    );
    return rows.map(({ job_id: id }) => id);
  });
  const jobId = random.pick(dead);
  if (jobId === undefined) return;
  const act = random.weighted({ retry: 6, cancel_dead: 2, note: 1 });
  const input = { job_ids: random.chance(0.3) ? dead : [jobId], reason: 'r', actor: name };
  if (act === 'note') {
    yield* actor.ask(`note ${short(jobId)}`, (sql) =>
      callValue(sql, 'note_dead_job', { job_id: jobId, note: 'seen', actor: name, owner: null }),
    );
    return;
  }
  if (act === 'retry' && actor.world.weather.hasSteps && random.chance(0.5)) {
    yield* actor.ask(`retry ${short(jobId)} from its first step`, (sql) =>
      sql.query(
        // A charge is left out, because it must happen only once.
        `select outcome from leasehold.retry(jsonb_build_array($1::uuid), 'r', $2, null, (
           select name from leasehold.steps where job_id = $1 and name <> 'charge' order by id limit 1))`,
        [jobId, name],
      ),
    );
    return;
  }
  yield* actor.ask(`${act} ${input.job_ids.map(short).join(', ')}`, async (sql) =>
    (await callSql(sql, act, input)).map(({ outcome }) => outcome),
  );
}
