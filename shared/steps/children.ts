/** Reads what `join` returns, and the ids of a large `spawn`. Only a job that needs them loads this file. */
import type { LoadedStep, StepRecord } from '../worker/store.ts';
import { misuse, recordedError } from './errors.ts';
import { parseResult } from './journal.ts';
import type { StepJournal } from './journal.ts';

/** A join holds all results in memory, beside the other jobs of its process. */
const MAX_JOINED_BYTES = 256 * 1024 * 1024;

/** Returns the list of a spawn or a join that has ended, or throws the error of the join. */
export async function readChildren(
  journal: StepJournal,
  { name, kind }: Pick<LoadedStep, 'name' | 'kind'>,
  record: StepRecord,
): Promise<unknown> {
  const list = record.result === null ? await loadPages(journal, name) : parseResult(record);
  return kind === 'join' ? toEndedChildren(name, record.state, list as JoinedChild[]) : list;
}

/** Reads a list that was too long for the row of its step. */
async function loadPages(journal: StepJournal, name: string): Promise<unknown[]> {
  const list: unknown[] = [];
  for (let size = 0; size <= MAX_JOINED_BYTES;) {
    const page = await journal.loadChildren(name, list.length);
    for (const entry of parseResult(page) as unknown[]) list.push(entry);
    if (page.is_last) return list;
    size += page.result?.length ?? 0;
  }
  const rule =
    'The results of its children have more than 256 MiB. Spawn fewer in each round of a loop.';
  throw misuse('too_many_steps', name, rule);
}

/** An entry of `leasehold.child_entry`. A child that closes a cycle has not ended. */
interface JoinedChild {
  readonly id: string;
  readonly state: string;
  readonly error: { readonly message: string } | null;
  readonly result_problem: string | null;
}

/** The list of a failed join has only the child that is to blame. */
function toEndedChildren(
  name: string,
  state: StepRecord['state'],
  children: readonly JoinedChild[],
) {
  return children.map(({ result_problem: problem, ...child }) => {
    const fail = (code: string, what: string) =>
      recordedError({
        code,
        message: `Step "${name}": The child ${child.id} ${what}`,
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
