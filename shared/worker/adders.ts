/**
 * `ctx.enqueue` and `ctx.publish` in a job with steps. Its handler runs from the start after each wait, so a call without a name
 * would add its job again each time. With a name, the call is a step (`shared/transaction/add-step.ts`).
 *
 * A plain job needs no names, and a step would make it a workflow. So an unnamed call is an error only once the attempt has also
 * reached a step, in either order. The handler cannot catch that error, because it would then go on adding jobs twice.
 */
import type { Hooks, JobContext } from '../handlers/context.ts';
import { splitArgs } from '../jobs/enqueue.ts';
import { PermanentError } from '../jobs/errors.ts';
import { isInCallback } from '../jobs/tx.ts';

type Verb = 'enqueue' | 'publish';
type Call = (...args: unknown[]) => Promise<never>;

const loadAddStep = () => import('../transaction/add-step.ts');

/** The rule for one attempt. */
export class Adders {
  readonly #hooks: Pick<Hooks, 'enqueueHooks' | 'listeners'> | undefined;
  readonly #isInStep: () => boolean;
  #hasSteps = false;
  #isFinishing = false;
  /** The first call without a name outside of a step. */
  #unnamed: Verb | undefined;

  constructor(
    hooks: Pick<Hooks, 'enqueueHooks' | 'listeners'> | undefined,
    isInStep: () => boolean,
  ) {
    this.#hooks = hooks;
    this.#isInStep = isInStep;
  }

  /** The handler has reached a step. Returns the error with which the job must fail instead, if any. */
  noteStep(): PermanentError | undefined {
    this.#hasSteps = true;
    const verb = this.#unnamed;
    return (
      verb &&
      invalid(
        `This job has steps, so each replay would repeat its ctx.${verb}. Make the call a step: ctx.${verb}('a name', …).`,
      )
    );
  }

  /** Changes a context in place, whose `enqueue` and `publish` know only the unnamed forms. */
  extend(context: JobContext): JobContext {
    const { enqueue, publish, finish } = context as unknown as Record<Verb | 'finish', Call>;
    return Object.assign(context, {
      enqueue: (...args: unknown[]) => this.#add(context, 'enqueue', enqueue, args),
      publish: (...args: unknown[]) => this.#add(context, 'publish', publish, args),
      finish: (...args: unknown[]) => {
        this.#isFinishing = true;
        return finish(...args).finally(() => (this.#isFinishing = false));
      },
    });
  }

  #add(
    context: JobContext,
    verb: Verb,
    unnamed: Call,
    [first, ...args]: unknown[],
  ): Promise<unknown> {
    if (typeof first === 'string') {
      // This one rejects, because the transaction must end.
      if (this.#isFinishing || isInCallback())
        return Promise.reject(
          invalid(`Step "${first}": Inside a transaction, leave out the name, and pass { tx }.`),
        );
      return context['~add'](first, {
        write: async (store) =>
          await (await loadAddStep()).writeAdded(verb, first, args, this.#hooks ?? {}, store),
        read: async (stored) => (await loadAddStep()).readAdded(verb, args[0], stored),
      });
    }
    if (!this.#isInStep() && !(this.#isFinishing && splitArgs(first, args)[1].tx)) {
      this.#unnamed ??= verb;
      if (this.#hasSteps) {
        const error = this.noteStep();
        const failing = context['~fail'](error);
        // That promise stays pending, which would keep a transaction open for ever.
        return isInCallback() || splitArgs(first, args)[1].tx ? Promise.reject(error) : failing;
      }
    }
    return unnamed(first, ...args);
  }
}

function invalid(message: string): PermanentError {
  return new PermanentError(message, { code: 'invalid_step' });
}
