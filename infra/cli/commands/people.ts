import type { ApiClient } from '../../../shared/client/connection.ts';
import type { LeaseName } from '../../../shared/client/leases.ts';
import { MAX_PERSON_LEASE_SECONDS } from '../../../shared/lib/limits.ts';
import { printPages, withPaging } from '../cli.ts';
import type { Cli, CliCommand, PageOptions, Register } from '../cli.ts';
import { EXIT, notFound, rejected } from '../errors.ts';
import { errorText, quarantineColumns } from '../job-text.ts';
import { readJsonInput, secondsWithin } from '../options.ts';
import { facts, inWords, printableJson } from '../terminal.ts';

const RESOLVE_HELP = `
You need not take the job first: the command does it if necessary.`;

export const personCommands: Register = (program) => {
  const group = program
    .command('needs-a-person')
    .description('list, take and decide jobs that need a person');

  const list = group
    .listCommand()
    .description('list jobs that need a person, longest wait first')
    .option('--queue <queue>');
  withPaging(list).runs(async (cli, options: PageOptions & { readonly queue?: string }) => {
    const { api } = cli.client();
    const columns = quarantineColumns(cli, 'escalated');
    await printPages(cli, options, 'jobs', columns, 'No job needs a person.', (page) =>
      api.listEscalations({ queue: options.queue, ...page }),
    );
  });

  group
    .command('take')
    .description('take a job, so that only you can decide it')
    .argument('[job]', 'its id; default: the job that has waited longest')
    .option('--queue <queue>', 'take a job of this queue')
    .option(
      '--lease <duration>',
      'how long you hold the job',
      secondsWithin(1, MAX_PERSON_LEASE_SECONDS),
    )
    .option('--payload', 'also show the payload')
    .addHelpText(
      'after',
      `
The exit code is ${EXIT.notFound} if there is no free job.`,
    )
    .runs(
      async (
        cli,
        id: string | undefined,
        options: { readonly queue?: string; readonly lease?: number; readonly payload?: boolean },
      ) => {
        const { api } = cli.client();
        const queues = options.queue === undefined ? undefined : [options.queue];
        const claimed = await api.claimFromQueues({
          as_person: true,
          queues,
          job_id: id,
          lease_seconds: options.lease,
        });
        const [job] = claimed.jobs;
        if (job === undefined) {
          if (cli.json) cli.print(claimed, () => '');
          else cli.terminal.err('No free job.\n');
          cli.endWith(EXIT.notFound);
          return;
        }
        // Without the scope "read", the person does not see why the job waits.
        const why = (await api.getJob({ id: job.id }).catch(() => undefined))?.escalated;
        const text = facts([
          ['id', job.id],
          ['queue', job.queue],
          ['type', job.type],
          ['reason', why?.reason],
          ['error', errorText(why?.error) ?? undefined],
          ['note', why?.note ?? undefined],
          ['waits since', why?.since],
          ['yours until', job.lease_expires_at],
        ]);
        const payload =
          options.payload === true ? `\npayload\n${printableJson(job.payload)}\n` : '';
        cli.print(claimed, () => text + payload);
      },
    );

  const decision = (name: string, description: string): CliCommand =>
    group
      .command(name)
      .description(description)
      .argument('<job>', 'its id')
      .addHelpText('after', RESOLVE_HELP);

  decision('answer', 'answer a question; the job that asked continues')
    .argument('<answer>', 'a text, or one of the choices')
    .runs(async (cli, id: string, result: string) => {
      await decide(cli, id, async (api, lease, type) => {
        if (type !== 'leasehold.question') {
          throw rejected(
            'not_a_question',
            'This job is not a question. Use send-back or complete.',
          );
        }
        return await api.completeLease({ ...lease, result });
      });
    });

  decision('complete', 'end the job as done')
    .option('--result <json>', 'the result: JSON, @file, or - for standard input')
    .runs(async (cli, id: string, { result: input }: { readonly result?: string }) => {
      const result =
        input === undefined ? undefined : await readJsonInput(cli.terminal, '--result', input);
      await decide(cli, id, (api, lease) => api.completeLease({ ...lease, result }));
    });

  decision('send-back', 'send the job back to its queue, with a note and all its attempts')
    .requiredOption('--note <text>', 'a note for the next worker')
    .option('--from-step <name>', 'run this step and all later ones again')
    .runs(async (cli, id: string, { note, fromStep }: { note: string; fromStep?: string }) => {
      await decide(cli, id, (api, lease) =>
        api.sendBackLease({ ...lease, note, from_step: fromStep }),
      );
    });

  decision('cancel', 'cancel the job permanently')
    .requiredOption('--reason <text>', 'the reason, for the log')
    .runs(async (cli, id: string, { reason }: { readonly reason: string }) => {
      await decide(cli, id, (api) => api.cancelJob({ id, reason }));
    });

  decision('release', 'end your lease, so that another person can take the job').runs(
    (cli, id: string) => decide(cli, id, (api, lease) => api.releaseLease(lease)),
  );
};

/**
 * Claims a job as a person, sends a decision and prints the outcome. A person who has the job already gets the same lease.
 *
 * @throws {CliError} if another person holds the job, or if the job does not need a person
 */
export async function decide(
  cli: Cli,
  id: string,
  send: (api: ApiClient, lease: LeaseName, type: string) => Promise<{ readonly outcome: string }>,
): Promise<void> {
  const { api } = cli.client();
  // Without the scope "read", the claim alone decides.
  const before = await api.getJob({ id }).catch(() => null);
  if (before === undefined) throw notFound(`job ${id}`);
  if (before?.escalated === null) {
    throw rejected(
      'not_escalated',
      `The job is ${inWords(before.state)} and does not need a person.`,
    );
  }
  const other = before?.lease;
  const [job] = (await api.claimFromQueues({ as_person: true, job_id: id })).jobs;
  if (job === undefined) {
    throw rejected(
      'held',
      other ? `${other.owner} holds the job until ${other.expires_at}.` : 'The job is not free.',
    );
  }
  const lease = { id, fencing_token: job.fencing_token };
  const end = await send(api, lease, job.type).catch(async (error: unknown) => {
    // Release a lease that this command took. If that fails too, the lease ends by itself.
    if (!other) await api.releaseLease(lease).catch(() => undefined);
    throw error;
  });
  if (end.outcome === 'lease_lost') {
    throw rejected('lease_lost', 'Your lease has ended. Another person may have taken the job.');
  }
  const state = inWords(end.outcome);
  cli.print({ id, ...end }, () => `${id} ${state.startsWith('needs') ? '' : 'is now '}${state}.\n`);
}
