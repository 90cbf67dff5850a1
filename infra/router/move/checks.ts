import { connectionInfo } from '../generate.ts';
import { refusal } from './session.ts';
import type { Move, Session } from './session.ts';
import { JOB_TABLES, QUEUE_TABLES, STAYING_TABLES } from './tables.ts';

const MAX_CLOCK_DIFFERENCE_MS = 1000;

/** Throws, with the remedy, if the move would lose or damage something. It changes nothing. */
export async function checkMove(move: Move): Promise<void> {
  await checkSchemas(move);
  await checkClocks(move);
  await checkSource(move);
  await checkTarget(move);
  await checkLinks(move, null);
}

/** Throws if the router has another address for this shard, because the jobs would go where the router never looks. */
export async function checkAddress(router: Session, name: string, url: string): Promise<void> {
  const differs = await router.value<boolean>(
    'exists (select from pg_foreign_server where srvname = $1 and $2 <> all (srvoptions))',
    [`leasehold_${name}`, `p0=${connectionInfo(url)}`],
  );
  if (differs) {
    throw refusal(
      `DATABASE_URL_${name.toUpperCase()} differs from the address that the shard router uses. Correct it, or run "leasehold router" if the database has a new address.`,
    );
  }
}

/** Throws unless both databases have the same tables, and the move knows each of them. */
export async function checkSchemas({ source, target }: Move): Promise<void> {
  const known = [...Object.keys({ ...JOB_TABLES, ...QUEUE_TABLES }), ...STAYING_TABLES];
  rejectAny(
    await source.value(
      `array(select tablename::text from pg_tables where schemaname = 'leasehold' and tablename <> all ($1))`,
      [known],
    ),
    'This version of Leasehold cannot move these tables',
    'Use the version that has migrated the databases.',
  );
  const shape = `
    select (select max(version) from leasehold.migrations) || string_agg(
      concat_ws(' ', c.relname, a.attname, a.atttypid::regtype), ',' order by c.relname, a.attnum)
    from pg_class c join pg_attribute a on a.attrelid = c.oid
    where c.relnamespace = 'leasehold'::regnamespace and c.relkind = 'r' and a.attnum > 0 and not a.attisdropped`;
  if ((await source.value(shape)) !== (await target.value(shape))) {
    throw refusal(
      `"${source.name}" and "${target.name}" have different versions of the tables. Run "leasehold migrate" for both.`,
    );
  }
}

async function checkClocks({ source, target }: Move): Promise<void> {
  const clock = `date_part('epoch', clock_timestamp()) * 1000`;
  const before = await source.value<number>(clock);
  const time = await target.value<number>(clock);
  const after = await source.value<number>(clock);
  const difference = Math.round(Math.max(before - time, time - after));
  if (difference > MAX_CLOCK_DIFFERENCE_MS) {
    throw refusal(
      `The clocks of "${source.name}" and "${target.name}" differ by ${difference} ms, so leases would end at the wrong time. Synchronize the clocks.`,
    );
  }
}

async function checkSource({ source, queues }: Move): Promise<void> {
  const problem = await source.value<string | null>(
    `select min(leasehold.name_problem(format('queue "%s"', q), q)) from unnest($1::text[]) q`,
    [queues],
  );
  if (problem !== null) throw refusal(problem);
  // These queues would then accept jobs in two databases.
  rejectAny(
    await source.value(
      `array(select name from leasehold_guard.queues where name = any ($1) and state = 'away')`,
      [queues],
    ),
    `These queues have already left "${source.name}"`,
    'The shard router is out of date. Create a new one in an empty database.',
  );
}

async function checkTarget({ source, target, queues }: Move): Promise<void> {
  // Undoing the move would delete these rows.
  rejectAny(
    await target.value(
      `array(select name from leasehold.queues where name = any ($1)
       union select queue from leasehold.jobs where queue = any ($1))`,
      [queues],
    ),
    `"${target.name}" already has its own queues with these names`,
    'Choose another database.',
  );
  rejectAny(
    await target.value('array(select name from leasehold.schedules where name = any ($1))', [
      await source.value('array(select name from leasehold.schedules where queue = any ($1))', [
        queues,
      ]),
    ]),
    `"${target.name}" already has its own schedules with these names`,
    'Delete them in one of the databases.',
  );
  rejectAny(
    await source.value(
      'array(select name from leasehold.queues where name = any ($1) and retention_days > $2)',
      [queues, await target.value('select max_retention_days from leasehold.installation')],
    ),
    `These queues keep their jobs longer than "${target.name}" allows`,
    'Raise max_retention_days in its table leasehold.installation.',
  );
}

/** Throws if one of these jobs (null: any job) has a parent or a child in a queue that would stay behind. */
export async function checkLinks(
  { source, queues }: Move,
  ids: readonly string[] | null,
): Promise<void> {
  rejectAny(
    await source.value(
      `array(
         select distinct case when p.queue = any ($1) then c.queue else p.queue end
         from leasehold.children l
         join leasehold.jobs p on p.id = l.parent_id
         join leasehold.jobs c on c.id = l.child_id
         where (p.queue = any ($1)) <> (c.queue = any ($1))
           and ($2::uuid[] is null or l.parent_id = any ($2) or l.child_id = any ($2))
       )`,
      [queues, ids],
    ),
    'Parents and children must live in one database, and some are in these queues',
    'Add them to the command.',
  );
}

/** Throws if another queue of the target has one of these ids. Producers can choose ids, and no index covers both databases. */
export async function checkJobIds({ target, queues }: Move, ids: readonly string[]): Promise<void> {
  rejectAny(
    await target.value(
      'array(select id from leasehold.jobs where id = any ($1) and queue <> all ($2))',
      [ids, queues],
    ),
    `Other jobs in "${target.name}" have the same ids`,
    'Choose another database.',
  );
}

function rejectAny(names: readonly string[], problem: string, remedy: string): void {
  if (names.length > 0) throw refusal(`${problem}: ${names.join(', ')}. ${remedy}`);
}
