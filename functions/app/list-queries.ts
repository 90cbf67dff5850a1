/**
 * Turns a method that takes `{ tx }` into an entry of a list of queries. The method's own code
 * runs, as it does in a transaction. It pauses at its only statement, and continues when the list
 * has committed. So both forms validate the same way, and return the same result.
 */
import type { ActionContext } from '../../shared/actions/context.ts';
import { throwIfRejected } from '../../shared/actions/in-list.ts';
import type { Statement } from '../../shared/database/adapters.ts';
import { createTransactionSql } from '../../shared/dispatch/app-transaction.ts';
import { invalid } from '../../shared/lib/errors.ts';
import type { PreparedQuery } from '../../shared/transaction/list.ts';
import * as actions from './actions.ts';

export type Run<Value> = (
  all: typeof actions,
  app: ActionContext,
  options: never,
) => Promise<Value>;

/** @throws {LeaseholdError} `invalid_request` if the method rejects its arguments */
export function prepareQuery<Value>(
  context: ActionContext,
  run: Run<Value>,
  options: object = {},
): Promise<PreparedQuery<Value>> {
  return new Promise((resolve, reject) => {
    if ('tx' in Object(options))
      throw invalid('A query takes no "tx", because its list is the transaction.');
    const { schema } = context.sql;
    let hasStatement = false;
    const addToList = (statement: Statement) =>
      new Promise((resume) => {
        // The list has committed by now, so nothing would ever run a second statement.
        if (hasStatement) throw new TypeError('An entry of a list can send only one statement.');
        hasStatement = true;
        resolve({
          statements: [statement],
          schema,
          read: (last) => {
            resume(last);
            return result;
          },
          throwIfRejected: (error) => throwIfRejected(context, error),
        });
      });
    const sql = { ...createTransactionSql({ run: addToList }), schema };
    const inList = { ...context, sql, isInTransaction: true, isInList: true };
    // The action may reach its statement at once, but `read` is only called later.
    const result = run(actions, inList, options as never);
    result.catch(reject);
  });
}
