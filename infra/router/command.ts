/** The commands `leasehold router`, `router status` and `router move`. */
import { createRedactor } from '../../shared/database/errors.ts';
import { isLoopback } from '../../shared/lib/http.ts';
import type { Register } from '../cli/cli.ts';
import { CliError, errorCode, errorMessage, EXIT, rejected } from '../cli/errors.ts';
import { secondsWithin } from '../cli/options.ts';
import type { Terminal } from '../cli/terminal.ts';
import type { MoveResult } from './move/move-queues.ts';
import type { OnProgress, Phase } from './move/session.ts';

interface Options {
  readonly envFile?: string;
  readonly print?: boolean;
  readonly timeout?: number;
}

const ENV_FILE = [
  '--env-file <file>',
  'file that sets DATABASE_URL and DATABASE_URL_<NAME>',
] as const;
const HELP = `
DATABASE_URL is the shard router: an empty database on a server with PL/Proxy. DATABASE_URL_HOME is your first shard, and
DATABASE_URL_<NAME> is each further one. Migrate them first. Run this again after each migration; the queues stay where they are.

Example
  leasehold router --env-file router.env`;

export const routerCommands: Register = (program) => {
  const router = program.command('router').description('use several databases as one');
  router
    .command('apply', { isDefault: true })
    .description('create or update the shard router, and prepare its databases')
    .option(...ENV_FILE)
    .option(
      '--timeout <duration>',
      'time-out of a call to a shard (default: 15s)',
      secondsWithin(2, 19),
    )
    .option('--print', 'change nothing, and print the SQL of the shard router, without passwords')
    .addHelpText('after', HELP)
    .runs(async (cli, { envFile, print, timeout }: Options) => {
      const { readAddresses } = await import('./addresses.ts');
      const { routerSql, setUpRouter } = await import('./set-up-router.ts');
      const options = {
        ...readAddresses(cli.terminal, envFile),
        timeoutSeconds: timeout,
      };
      if (print === true) {
        const sql = `begin;\n${await routerSql(options).catch(failRouter)}\ncommit;\n`;
        cli.print({ sql }, () => sql);
        return;
      }
      await setUpRouter(options).catch(failRouter);
      for (const [name, url] of Object.entries(options.databases)) {
        const { hostname, searchParams } = new URL(url);
        if (isLoopback(hostname) || searchParams.get('sslmode')?.startsWith('verify-')) continue;
        cli.terminal.err(
          `The shard router does not verify the server of "${name}". Add sslmode=verify-full to DATABASE_URL_${name.toUpperCase()}.\n`,
        );
      }
      const databases = Object.keys(options.databases);
      cli.print(
        { databases },
        () => `The shard router is up to date. Its databases: ${databases.join(', ')}.\n`,
      );
    });
  router
    .command('status')
    .description('show whether the shard router reaches its databases, and where the queues live')
    .option(...ENV_FILE)
    .runs(async (cli, { envFile }: Options) => {
      const { readAddresses, withClient } = await import('./addresses.ts');
      const { readStatus, statusText } = await import('./status.ts');
      const addresses = readAddresses(cli.terminal, envFile);
      const status = await withClient(addresses.router, readStatus).catch(failRouter);
      cli.print(status, () => statusText(status));
      if (status.databases.some(({ problem }) => problem !== null)) cli.endWith(EXIT.failed);
    });

  router
    .command('move')
    .description('move queues to another database, or choose the database of a new queue')
    .argument('<queues...>', 'names of the queues')
    .requiredOption('--to <database>', 'name of the database')
    .option(...ENV_FILE)
    .addHelpText(
      'after',
      `
Producers and workers keep running. If the command is interrupted, run it again. To undo a move, run it with the name of the
old database. Use direct connections, not pooled ones.

Example
  leasehold router move emails --to second --env-file router.env`,
    )
    .runs(async (cli, queues: string[], { to, envFile }: Options & { to: string }) => {
      const { readAddresses } = await import('./addresses.ts');
      const { moveQueues } = await import('./move/move-queues.ts');
      const addresses = readAddresses(cli.terminal, envFile);
      // Without this handler, Ctrl-C could leave the queues frozen. Only the third signal ends the process,
      // because one Ctrl-C can arrive twice: from the terminal and from npx.
      let signals = 0;
      const onSignal = (): void => {
        signals += 1;
        if (signals === 1) cli.terminal.err('Stopping as soon as it is safe.\n');
        else removeHandler();
      };
      const removeHandler = (): void =>
        void process.off('SIGINT', onSignal).off('SIGTERM', onSignal);
      process.on('SIGINT', onSignal).on('SIGTERM', onSignal);
      try {
        const result = await moveQueues(addresses, {
          queues,
          to,
          onProgress: showProgress(cli.terminal, () => signals > 0),
        });
        const { moved, placed, frozenMs } = result;
        cli.print({ database: to, moved, placed, frozen_ms: frozenMs }, () =>
          resultText(result, to),
        );
      } catch (error) {
        if (error instanceof CliError) throw error;
        const reason = [addresses.router, ...Object.values(addresses.databases)].reduce(
          (text, url) => createRedactor(url)(text),
          (error instanceof Error && error.message) || errorCode(error) || 'no reason',
        );
        throw rejected(
          'move_failed',
          `The move stopped: ${reason}. The queues continue in one of the databases, once the shard router reaches both. Run the command again.`,
        );
      } finally {
        removeHandler();
      }
    });
};

function failRouter(error: unknown): never {
  throw rejected('router_failed', errorMessage(error));
}

const PHASE_TEXTS: Record<Phase, string> = {
  history: 'Copying finished jobs',
  live: 'Copying unfinished and changed jobs',
  frozen: 'Writes are waiting',
  copied: 'Copied the last changed jobs',
  committed: 'Switching the shard router',
  switched: 'Writes go to the new database',
  deleting: 'Deleting jobs from the old database',
  undoing: 'Deleting the copies of an unfinished move',
};

/** In these phases, Ctrl-C undoes the move. The later ones run to their end. */
const BEFORE_COMMIT = new Set<Phase>(['history', 'live', 'frozen', 'copied']);

/** Prints one line per phase, and one more per second. */
function showProgress(terminal: Terminal, isInterrupted: () => boolean): OnProgress {
  let last = { phase: '', at: 0 };
  return (phase, jobs) => {
    if (isInterrupted() && BEFORE_COMMIT.has(phase)) {
      throw rejected(
        'move_failed',
        'The move was interrupted. The queues stay in their old database.',
      );
    }
    if (phase === last.phase && terminal.now() < last.at + 1000) return;
    last = { phase, at: terminal.now() };
    terminal.err(`${PHASE_TEXTS[phase]}${jobs > 0 ? `: ${jobs.toLocaleString('en-US')}` : ''}\n`);
  };
}

function resultText({ moved, placed, frozenMs }: MoveResult, to: string): string {
  const lines = placed.map(
    (queue) => `"${queue}" does not exist yet. It will be created in "${to}".\n`,
  );
  if (moved.length > 0)
    lines.push(`Moved ${moved.join(', ')} to "${to}". Writes waited for ${frozenMs} ms.\n`);
  return lines.join('') || `The queues are in "${to}".\n`;
}
