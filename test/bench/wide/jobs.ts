/** The jobs that several features use, and quick ways to bring them into a state and count them. */
import { uuidv7 } from 'uuidv7';
import { defineJob, unchecked } from '../../../functions/package/index.ts';
import { range } from './feature.ts';
import type { Round, Shape } from './feature.ts';

export interface Item {
  readonly index: number;
  readonly text: string;
}

export const plain = defineJob({
  type: 'plain',
  schema: unchecked<Item>(),
  run: ({ payload }) => payload.index,
});

export function items({ n, text }: Pick<Shape, 'n' | 'text'>): Item[] {
  return range(n).map((index) => ({ index, text }));
}

/** The round's jobs as HTTP and SQL take them. */
export function toRows(shape: Shape, fields: (index: number) => object = () => ({})) {
  return items(shape).map((payload) => ({
    id: uuidv7(),
    queue: 'plain',
    type: 'plain',
    payload: { ...payload },
    ...fields(payload.index),
  }));
}

export async function addRows({ sql }: Round, rows: readonly object[]): Promise<void> {
  await sql(`select count(*) from leasehold.enqueue_batch($1, 'bench')`, [JSON.stringify(rows)]);
}

/** Adds the round's jobs with the tag `all`, ends them if asked to, and updates the statistics. */
export async function addJobs(
  round: Round,
  state: 'queued' | keyof typeof ENDS = 'queued',
  fields?: (index: number) => object,
): Promise<void> {
  const rows = toRows(round, (index) => ({ tags: ['all'], ...fields?.(index) }));
  await addRows(round, rows);
  for (const { id } of rows) round.ids.push(id);
  if (state !== 'queued')
    for (const queue of new Set(rows.map((row) => row.queue))) await endJobs(round, queue, state);
  await settle(round);
}

/** Does what autovacuum soon would. Empty tables and the catalogue would only take time. */
export async function settle({ sql }: Pick<Round, 'sql'>): Promise<void> {
  const tables = await sql<{ name: string }>(
    `select oid::regclass as name from pg_catalog.pg_class
     where relnamespace = 'leasehold'::regnamespace and relkind = 'r' and pg_relation_size(oid) > 0`,
  );
  await sql(`vacuum (analyze) ${tables.map(({ name }) => name).join(', ')}`);
}

const ENDS = {
  succeeded: `select count(*) from leasehold.complete_batch('bench', $1)`,
  retrying: `select count(*) from jsonb_to_recordset($1) c (job_id uuid, fencing_token bigint),
    leasehold.fail(c.job_id, 'bench', c.fencing_token, '{"code": "down"}', 'transient', p_retry_after_ms => 3600000)`,
  dead: `select count(*) from jsonb_to_recordset($1) c (job_id uuid, fencing_token bigint),
    leasehold.fail(c.job_id, 'bench', c.fencing_token, '{"code": "refused"}', 'permanent')`,
};

async function endJobs({ sql }: Round, queue: string, state: keyof typeof ENDS): Promise<void> {
  for (;;) {
    const claimed = await sql(
      `select job_id, fencing_token from leasehold.claim($1, 'bench', gen_random_uuid(), p_limit => 100)`,
      [queue],
    );
    if (claimed.length === 0) return;
    await sql(ENDS[state], [JSON.stringify(claimed)]);
  }
}

/** Returns a `count` that counts the rows of `from`, which may have a `where`. */
export function countRows(from: string): (given: Pick<Round, 'sql'>) => Promise<number> {
  return async ({ sql }) =>
    (await sql<{ count: number }>(`select count(*)::int from ${from}`))[0]?.count ?? 0;
}

/** Returns a `count` that counts the jobs of a type that have ended in this state. */
export function countEnded(state: 'succeeded' | 'cancelled', type = '%') {
  return countRows(
    `leasehold.finished_jobs f join leasehold.jobs j on j.id = f.job_id
     where f.state = '${state}' and j.type like '${type}'`,
  );
}
