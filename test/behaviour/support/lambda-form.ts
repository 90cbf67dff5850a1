import { call, createLambdaStack } from '../../lambda/support/stack.ts';
import type { StartForm } from './form.ts';

/** The bundle that SAM would deploy, called with the events of a function URL and of the scheduler. */
export const startLambdaForm: StartForm = async (variables, database) => {
  const stack = await createLambdaStack({ env: variables, ...(database && { database }) });
  return {
    fetch: (path, init = {}) => call(stack.api, { method: 'GET', ...init, path }),
    drain: async () => {
      await stack.tick();
      await stack.cloud.settled();
    },
    close: () => stack.close(),
  };
};
