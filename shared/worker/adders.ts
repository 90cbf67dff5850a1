/**
 * `ctx.enqueue` and `ctx.publish` in a job with steps. Its handler runs from the start after each wait, so a call without a name
 * would add its job again each time. With a name, the call is a step (`shared/transaction/add-step.ts`).
 *
 * A plain job needs no names, and a step would make it a workflow. So an unnamed call is an error only once the attempt has also
 * reached a step, in either order. The handler cannot catch that error, because it would then go on adding jobs twice.
 *
 * The same holds for `jobs.enqueue` and `jobs.publish`, which find their attempt through the async context (`watch`).
 */
import type { Hooks, JobContext } from '../handlers/context.ts';
import { splitArgs } from '../jobs/enqueue.ts';
import { PermanentError } from '../jobs/errors.ts';
import { currentHandler } from '../jobs/current-handler.ts';
import { isInCallback } from '../jobs/tx.ts';

type Verb = 'enqueue' | 'publish';
type Call = (...args: unknown[]) => Promise<never>;

const loadAddStep = () => import('../transaction/add-step.ts');

/** Enforces this rule for one attempt. */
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
        `This job has steps, so each replay would repeat its ${verb}. Make the call a step: ctx.${verb}('a name', …).`,
      )
    );
  }

  /**
   * Starts a handler so that the rule also holds for its calls of `jobs.*`, and so that the jobs which they add link to this one.
   *
   * @param run resolves when the attempt ends, which a suspended handler never does
   */
  watch(
    jobId: string,
    isReplay: boolean | undefined,
    context: Pick<JobContext, '~fail'>,
    run: () => Promise<unknown>,
  ): void {
    void currentHandler.run(
      {
        jobId,
        check: (verb, [first, ...args]) => this.#check(context, verb, first, args, isReplay),
      },
      run,
    );
  }

  /** Adds the named forms of `enqueue` and `publish` to a context, in place. */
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
      // Reject instead of staying pending, because the transaction must end.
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
    return this.#check(context, verb, first, args) ?? unnamed(first, ...args);
  }

  /** Notes a call without a name. If it must not run, this fails the job, and returns what the caller gets instead. */
  #check(
    context: Pick<JobContext, '~fail'>,
    verb: Verb,
    first: unknown,
    args: unknown[],
    isReplay?: boolean,
  ): Promise<never> | undefined {
    if (!this.#isInStep() && !(this.#isFinishing && splitArgs(first, args)[1].tx)) {
      this.#unnamed ??= verb;
      if (this.#hasSteps || isReplay) {
        const error = this.noteStep();
        const failing = context['~fail'](error);
        // That promise stays pending, which would keep a transaction open for ever.
        return isInCallback() || splitArgs(first, args)[1].tx ? Promise.reject(error) : failing;
      }
    }
    return undefined;
  }
}

function invalid(message: string): PermanentError {
  return new PermanentError(message, { code: 'invalid_step' });
}
