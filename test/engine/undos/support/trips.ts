import type { JobContext, StepContext, StepOptions } from '../../../../functions/package/index.ts';
import { rehearse } from '../../../../functions/package/testing.ts';
import type { RehearseOptions } from '../../../../functions/package/testing.ts';
import { useSagaApp, refuse, timeOut } from './saga-app.ts';
import { breaksInvariant } from '../../../support/audit.ts';

export type Script = (ctx: JobContext) => unknown;
export type Options = StepOptions<string, string>;

/** `useSagaApp` with the parts of a trip, which can be played in the test kit and on Postgres. */
export async function useTrips() {
  const base = await useSagaApp();
  const { jobs, pool, scripts, start, run, land, stateOf, unbook, saga, ledger, booked } = base;

  /** The name of the ending that Postgres is to play. */
  let playing = '';

  function act(
    ctx: JobContext,
    name: string,
    options: Options = {},
    after?: (step: StepContext) => unknown,
  ) {
    const work = async (step: StepContext) => {
      if (playing.includes(`"${step.name}" fails before`)) await refuse();
      land(name, step.idempotencyKey);
      await after?.(step);
      if (playing.includes(`"${step.name}" fails after`)) await timeOut();
      if (playing.includes(`during "${step.name}"`)) await jobs.cancel(ctx.idempotencyKey);
      return name;
    };
    return ctx.step(name, work, options);
  }
  const undo = unbook.job();
  const check = ({ idempotencyKey }: StepContext) => booked.get(idempotencyKey);
  const book = (ctx: JobContext, name: string) => act(ctx, name, { undo });
  const issue = (ctx: JobContext) => act(ctx, 'ticket', { pivot: true, check });
  const trip =
    (...rest: Script[]): Script =>
    async (ctx) => {
      await book(ctx, 'flight');
      for (const next of rest) await next(ctx);
    };
  const hotel: Script = (ctx) => book(ctx, 'hotel');
  const mail: Script = (ctx) => act(ctx, 'mail');
  const twice =
    (body: Script, keepUndos = false): Script =>
    (ctx) =>
      ctx.loop(
        'l',
        0,
        async (at, iteration) => {
          await body(iteration);
          return at === 0 ? 1 : undefined;
        },
        { keepUndos },
      );

  function reset(): void {
    ledger.length = 0;
    booked.clear();
  }

  function play(script: Script, options: RehearseOptions) {
    [scripts.saga, playing] = [script, ''];
    return rehearse(saga, undefined, { reset, ...options });
  }

  async function onPostgres(script: Script, name = '') {
    breaksInvariant('accepted_is_kept');
    await pool.query('delete from leasehold.job_state');
    reset();
    playing = name;
    const id = await start(script);
    await run('61 s');
    await run('61 s');
    playing = '';
    if (name.endsWith('retries the job')) await jobs.retry(id).then(() => run());
    const left = ledger.join(' ');
    const { rowCount } = await pool.query(
      `select from leasehold.job_state where lane = leasehold.lane('escalated')`,
    );
    return { name, state: await stateOf(id), left, asks: rowCount !== 0 };
  }

  return {
    ...base,
    act,
    undo,
    check,
    book,
    issue,
    trip,
    hotel,
    mail,
    twice,
    reset,
    play,
    onPostgres,
  };
}
