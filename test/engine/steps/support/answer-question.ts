import { uuidv7 } from 'uuidv7';

import { callRow } from '../../../../shared/database/call-sql.ts';
import type { Sql } from '../../../../shared/lib/ports.ts';
import { tryClaimAsPerson } from '../../../support/sql/lease-core.ts';

/** Maria answers the oldest question, and returns whether there was one. This wakes nothing. */
export async function answerQuestion(sql: Sql, result: string): Promise<boolean> {
  const question = await tryClaimAsPerson(sql, { owner: 'maria', claim_id: uuidv7() });
  if (question !== undefined)
    await callRow(sql, 'complete_as_person', { ...question, owner: 'maria', result });
  return question !== undefined;
}
