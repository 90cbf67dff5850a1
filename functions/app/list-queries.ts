/**
 * Turns a method that takes `{ tx }` into an entry of a list of queries. The method's own code
 * runs, with the actions of `shared/actions/in-list.ts`. It pauses at its statements, and continues
 * when the list has committed. So both forms validate the same way, and return the same result.
 */
import type { ActionContext } from '../../shared/actions/context.ts';
import { createListActions, throwIfRejected } from '../../shared/actions/in-list.ts';
import { invalid } from '../../shared/lib/errors.ts';
import type { PreparedQuery } from '../../shared/transaction/list.ts';
import * as actions from './actions.ts';

export type Run<Value> = (all: typeof actions, app: actions.App, options: never) => Promise<Value>;

/** @throws {LeaseholdError} `invalid_request` if the method rejects its arguments */
export function prepareQuery<Value>(
  context: ActionContext,
  run: Run<Value>,
  options: object = {},
): Promise<PreparedQuery<Value>> {
  return new Promise((resolve, reject) => {
    if ('tx' in Object(options))
      throw invalid('A query takes no "tx", because its list is the transaction.');
    const inList = createListActions(
      (statements) =>
        new Promise((resume) =>
          resolve({
            statements,
            schema: context.sql.schema,
            read: (last) => {
              resume(last);
              return result;
            },
            throwIfRejected: (error) => throwIfRejected(context, error),
          }),
        ),
    );
    // The action may reach its statements at once, but `read` is only called later.
    const result = run(actions, { ...context, inList }, options as never);
    result.catch(reject);
  });
}
