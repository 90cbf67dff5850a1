/**
 * A *gap* is a point in a routine where another transaction can commit and change what the routine sees next. There are two kinds:
 *
 * - Before a statement of a volatile routine, because each statement takes a new snapshot. We write a call of `gaps.at` there. A
 *   stable routine shares its caller's snapshot, so it has no gaps.
 * - Inside a statement, after its snapshot and before its first row lock. A row security policy calls `gaps.at` there.
 *
 * `gaps.at` reports each gap as a notice. At the gap that a session was told to stop at, it waits for an advisory lock that the
 * proof holds.
 */
import type pg from 'pg';

import { readRoutines } from '../../../functions/platforms/node/migrations/routines.ts';
import { installFaults } from '../simulation/routine-faults.ts';
import type { Fault } from '../simulation/routine-faults.ts';

/** What follows a gap. The lists name tables, or `locks` for advisory locks and `ids` for the order of transaction ids. */
export interface Gap {
  readonly statement: string;
  readonly reads: readonly string[];
  readonly locks: readonly string[];
  readonly writes: readonly string[];
}

/** The gaps by name: `<routine>:<number>`, or `inside <table>`. */
export type Gaps = ReadonlyMap<string, Gap>;

/**
 * Replaces each short `lock_timeout`, so that no race depends on how fast the machine is. A race that has waited under this value
 * is repeated with `gaps.is_impatient`, which makes the wait fail at once.
 */
const SHORT_TIMEOUT = '1h';
/** Ends the notice of a gap whose statement waits for a lock only briefly. */
export const HAS_TIMEOUT = ' (has a timeout)';
export const PAUSED = 'paused';

const CREATE_SCHEMA = `
  create schema gaps;
  create function gaps.pause() returns void language plpgsql set lock_timeout = 0 as $$
  begin
    raise notice '${PAUSED}';
    perform pg_advisory_lock_shared(1, pg_backend_pid()), pg_advisory_unlock_shared(1, pg_backend_pid());
  end $$;
  -- gaps.stop is a gap's name, or its number in this call. A temporary sequence counts, because it needs no transaction id.
  create function gaps.at(p_name text) returns boolean language plpgsql as $$
  begin
    if current_setting('gaps.stop', true) > '' then
      raise notice '%', p_name || case when current_setting('lock_timeout') <> '0' then '${HAS_TIMEOUT}' else '' end;
      if current_setting('gaps.stop') in (nextval('pg_temp.gaps')::text, p_name) then
        perform gaps.pause();
      end if;
      if current_setting('lock_timeout') <> '0' and current_setting('gaps.is_impatient')::boolean then
        perform set_config('lock_timeout', '1ms', true);
      end if;
    end if;
    return false;
  end $$`;

/** Prepares a migrated database. The owner must not be a superuser, who would skip the policies. */
export async function prepareGaps(owner: pg.ClientBase): Promise<void> {
  await owner.query(CREATE_SCHEMA);
  for (const [name, table] of await readTables(owner)) {
    if (name !== table) continue;
    const stops = `(select not gaps.at('inside ${table}'))`;
    await owner.query(`
      alter table leasehold.${table} enable row level security, force row level security;
      create policy gap_select on leasehold.${table} for select using (true);
      create policy gap_insert on leasehold.${table} for insert with check (true);
      create policy gap_update on leasehold.${table} for update using (${stops}) with check (true);
      create policy gap_delete on leasehold.${table} for delete using (${stops})`);
  }
}

/** Installs all routines with these faults, and with a call of `gaps.at` in each gap. */
export async function installGaps(owner: pg.ClientBase, faults: readonly Fault[]): Promise<Gaps> {
  const tables = await readTables(owner);
  const gaps = new Map<string, Gap>();
  for (const table of tables.values()) {
    const statement = `an update, delete or lock of ${table}, after its snapshot`;
    gaps.set(`inside ${table}`, { statement, reads: [table], locks: [], writes: [table] });
  }
  const describe = createDescriber(tables);
  const counts = new Map<string, number>();
  await installFaults(owner, faults, (text) => {
    const parts = text
      .replaceAll(/(lock_timeout(?: =|',)) '\d+ms'/g, `$1 '${SHORT_TIMEOUT}'`)
      // A timeout of seconds ends in an error, after which the caller begins again.
      .replaceAll(/lock_timeout = '\d+s'/g, 'lock_timeout = 0')
      .split('$$');
    const name = /function leasehold\.(\w+)/.exec(withoutComments(text))?.[1] ?? '';
    // The parts alternate between a routine's head and its body.
    const rewritten = parts.map((part, at) => {
      const head = withoutComments(parts[at - 1] ?? '');
      // `announce_commit` takes locks that only mark the transaction, and that nobody waits for.
      if (at % 2 === 0 || !isVolatile(head) || name === 'announce_commit') return part;
      return addGaps(part, /language sql/.test(head), (statement) => {
        const gap = describe(statement);
        if (gap.reads.length + gap.writes.length === 0) return undefined;
        const number = (counts.get(name) ?? 0) + 1;
        counts.set(name, number);
        gaps.set(`${name}:${number}`, gap);
        return `${name}:${number}`;
      });
    });
    // The line break makes every routine count as changed, so that the faults of an earlier call are gone.
    return `${rewritten.join('$$')}\n`;
  });
  return gaps;
}

/** Returns the routine that a gap belongs to, or undefined if the gap is inside a statement or at a commit. */
export function getRoutine(gap: string): string | undefined {
  return /^(\w+):/.exec(gap)?.[1];
}

/** Maps each table to itself, and each view to the table behind it. */
async function readTables(owner: pg.ClientBase): Promise<Map<string, string>> {
  const { rows } = await owner.query<{ name: string; source: string }>(`
    select relname as name, case when relkind = 'r' then relname when relname = 'dead_jobs' then 'job_state' else 'job_events' end as source
    from pg_class where relnamespace = 'leasehold'::regnamespace and relkind in ('r', 'v')`);
  return new Map(rows.map(({ name, source }) => [name, source]));
}

function isVolatile(head: string): boolean {
  return !/^(?:stable|immutable)\b/m.test(head);
}

function withoutComments(text: string): string {
  return text.replaceAll(/--.*/g, '');
}

/** @param toGap returns the name of the gap before a statement, or undefined if the statement touches nothing */
function addGaps(body: string, isSql: boolean, toGap: (statement: string) => string | undefined) {
  let [result, done] = ['', 0];
  for (const { from, first, text, isDeclaration } of splitStatements(body)) {
    if (/^(?:end|exception|when)/.test(first)) continue;
    const gap = toGap(isDeclaration ? (text.split(':=')[1] ?? '') : text);
    if (gap === undefined) continue;
    const call = `gaps.at('${gap}')`;
    result += body.slice(done, from);
    done = from;
    if (isSql) result += `select ${call}; `;
    else if (isDeclaration) result += `gap_${from} boolean := ${call}; `;
    else if (first === 'elsif') result += `elsif ${call} then `;
    // `perform` would overwrite `found`.
    else result += `if ${call} then end if; `;
  }
  return result + body.slice(done);
}

interface Statement {
  readonly from: number;
  readonly first: string;
  readonly text: string;
  readonly isDeclaration: boolean;
}

const TOKEN = /--.*|^#.*|'(?:[^']|'')*'|end (?:if|loop|case)\b|[\w.]+|:=|\S/gm;
const ENDS_STATEMENT = /^(?:;|declare|begin|then|else|loop)$/;

/** Yields the statements of a routine's body. The head of an `if` or of a loop counts as one. */
function* splitStatements(body: string): Generator<Statement> {
  let open: Omit<Statement, 'text'> | undefined;
  let [depth, isDeclaration] = [0, false];
  for (const { 0: word, index } of body.matchAll(TOKEN)) {
    if (/^(?:--|#\w)/.test(word)) continue;
    if (word === '(' || (word === 'case' && open)) depth += 1;
    else if (depth > 0 && (word === ')' || word === 'end')) {
      depth -= 1;
      continue;
    }
    open ??= { from: index, first: word, isDeclaration };
    if (depth > 0 || !ENDS_STATEMENT.test(word)) continue;
    if (word === 'declare' || word === 'begin') isDeclaration = word === 'declare';
    yield { ...open, text: body.slice(open.from, index) };
    open = undefined;
  }
  if (open) yield { ...open, text: body.slice(open.from) };
}

/**
 * Returns a function that reads from a statement's text what it may touch, including through stable routines. Naming too much only
 * costs time, because the proof then stops at a gap that doesn't matter.
 */
function createDescriber(tables: ReadonlyMap<string, string>): (statement: string) => Gap {
  const helpers = new Map(
    [...readRoutines()]
      .map(([name, text]) => [name, withoutComments(text)] as const)
      // Nearly every statement calls `log_offset`, which reads a row that only a restore changes.
      .filter(
        ([name, text]) => (!isVolatile(text) || !text.includes('$$')) && name !== 'log_offset',
      ),
  );
  const withHelpers = (text: string, seen = new Set<string>()): string => {
    const called = [...text.matchAll(/leasehold\.(\w+)\(/g)].map(([, name = '']) =>
      helpers.has(name) && !seen.has(name)
        ? withHelpers(helpers.get(name) ?? '', seen.add(name))
        : '',
    );
    return [text, ...called].join(' ');
  };
  return (original) => {
    const own = withoutComments(original);
    const text = withHelpers(own);
    const after = (words: string): string[] =>
      [
        ...text.matchAll(new RegExp(String.raw`(?:${words})[\s(]+leasehold\.(\w+)\b(?!\()`, 'g')),
      ].flatMap(([, name = '']) => tables.get(name) ?? []);
    const others = [
      ...(/advisory/.test(text) ? ['locks'] : []),
      ...(/pg_current_snapshot|outbox_position/.test(text) ? ['ids'] : []),
    ];
    // A plain insert meets no other transaction, unless a unique key makes it wait.
    const into = /on conflict|key_locks/.test(text) ? '|into' : '';
    const reads = [...after(`from|join|update|using|,${into}`), ...others];
    const locksRows = /for (?:no key |key )?(?:update|share)/.test(text);
    const locks = locksRows ? reads : [...after(`update|delete from${into}`), ...others];
    const statement = own.replaceAll(/\s+/g, ' ').replaceAll('leasehold.', '').slice(0, 160);
    return { statement, reads, locks, writes: [...locks, ...after('into')] };
  };
}
