/** Reads what `spawn`, `join` and `call` return. */
import type { StepRecord } from '../leases/store.ts';
import { misuse, recordedError } from './errors.ts';
import type { ErrorRecord } from './errors.ts';
import type { StepJournal } from './journal.ts';
import { parseResult } from './result.ts';

/** A join holds all results in memory, which it shares with the other jobs of its process. */
const MAX_JOINED_BYTES = 256 * 1024 * 1024;

/** Returns the list of a spawn or a join. If it was too long for the row of its step, it comes in pages. */
export async function readList(journal: StepJournal, record: StepRecord): Promise<unknown[]> {
  if (record.result !== null) return parseResult(record) as unknown[];
  const { name } = record;
  const list: unknown[] = [];
  for (let size = 0; size <= MAX_JOINED_BYTES;) {
    const page = await journal.loadChildren(name, list.length);
    for (const entry of parseResult(page) as unknown[]) list.push(entry);
    if (page.is_last) return list;
    size += page.result?.length ?? 0;
  }
  const rule =
    'The results of its children have more than 256 MiB. Spawn fewer in each iteration of a loop.';
  throw misuse('too_many_steps', name, rule);
}

/** An entry of `leasehold.child_entry`. A child that closes a cycle has not ended. */
interface JoinedChild {
  readonly id: string;
  readonly state: string;
  readonly result: unknown;
  readonly error: ErrorRecord | null;
  readonly result_problem: string | null;
}

/** Returns the result of the one child of a `call`, or throws its error. */
export function toCallResult(record: StepRecord, list: readonly unknown[]): unknown {
  const [child] = list as readonly JoinedChild[];
  if (child?.error) throw recordedError({ ...child.error, fields: { childId: child.id } });
  return toEndedChildren(record, list)[0]?.result;
}

/** Returns the children of a join, or throws its error. The list of a failed join has only the child that is to blame. */
export function toEndedChildren({ name, state }: StepRecord, list: readonly unknown[]) {
  const children = list as readonly JoinedChild[];
  return children.map(({ result_problem: problem, ...child }) => {
    const fail = (code: string, what: string) =>
      recordedError({
        code,
        message: `Step "${name.replace(/\/joined$/, '')}": The child ${child.id} ${what}`,
        fields: { childId: child.id },
      });
    if (problem !== null) throw fail('result_not_stored', `has no stored result: ${problem}`);
    if (state !== 'failed') return child;
    if (child.state === 'cancelled') throw fail('child_failed', 'was cancelled.');
    if (child.state === 'dead')
      throw fail('child_failed', `is dead: ${child.error?.message ?? ''}`);
    throw fail(
      'join_cycle',
      'is a duplicate of this job, or of one that waits for it. Give it another key.',
    );
  });
}
