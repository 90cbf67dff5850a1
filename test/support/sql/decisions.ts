import { callRow, callValue } from '../../../shared/database/call-sql.ts';
import type { Args } from '../../../shared/database/call-sql.ts';
import type { Sql } from '../../../shared/lib/ports.ts';
import type { Lease } from './lease-core.ts';

/** The ways in which a person ends a lease. Each action is the name of its routine. */
export type Decision =
  | ({ readonly action: 'complete' } & Pick<Args<'complete'>, 'result'>)
  | { readonly action: 'send_back'; readonly note: string }
  | { readonly action: 'cancel'; readonly reason: string }
  | { readonly action: 'release' };

/** Carries out a decision and returns its outcome. */
export async function sendDecision(
  sql: Sql,
  lease: Lease,
  decision: Decision,
): Promise<string | null> {
  switch (decision.action) {
    case 'complete':
      return (await callRow(sql, 'complete_as_person', { ...lease, ...decision })).outcome;
    case 'send_back':
      return (await callRow(sql, 'send_back', { ...lease, note: decision.note })).outcome;
    case 'cancel':
      return await callValue(sql, 'cancel', {
        job_id: lease.job_id,
        actor: lease.owner,
        reason: decision.reason,
      });
    case 'release':
      return (await callRow(sql, 'release', lease)).outcome;
  }
}
