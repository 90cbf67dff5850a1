import { afterAll, beforeEach } from 'vitest';

import { createApp } from '../../functions/http/app.ts';
import { runCommandLine } from '../../infra/cli/program.ts';
import type { Terminal } from '../../infra/cli/terminal.ts';
import { createCliClient } from '../../infra/cli/cli.ts';
import type { CliClient } from '../../infra/cli/cli.ts';
import { SCOPES } from '../../shared/lib/names.ts';
import { signToken } from './app.ts';
import type { TestApp } from './app.ts';
import { serveFetch } from './loopback-server.ts';

/** How a command ended: its exit code and its output. */
export interface CommandResult {
  readonly code: number;
  readonly out: string;
  readonly err: string;
}

export interface RunOptions {
  readonly env?: Readonly<Record<string, string>>;
  /** Scopes of the token, separated by spaces. Default: all. */
  readonly scope?: string;
  readonly stdin?: string;
  /** Answer to a question. Default: no terminal, so the command cannot ask. */
  readonly answer?: string;
  readonly columns?: number;
  readonly colours?: boolean;
  readonly folder?: string;
  readonly now?: () => number;
}

/** The command line against the real app behind a real socket. */
export interface AppWithCli {
  readonly app: TestApp;
  readonly url: string;
  readonly token: string;
  readonly client: CliClient;
  /** Each request, such as `GET /v1/jobs`. */
  readonly requests: string[];
  /** Questions that the commands asked. */
  readonly questions: string[];
  run(args: readonly string[], options?: RunOptions): Promise<CommandResult>;
  /** Runs the command with `--json` and parses its output. */
  json<Value>(args: readonly string[], options?: RunOptions): Promise<Value>;
}

/** Puts the app of `useApp` behind a socket, and gives the command line a terminal. */
export async function withCli(app: TestApp): Promise<AppWithCli> {
  const requests: string[] = [];
  const questions: string[] = [];
  const server = await serveFetch(async (request) => {
    const { pathname, search } = new URL(request.url);
    requests.push(`${request.method} ${pathname}${search}`);
    // In an app, Leasehold is under a path.
    const path = pathname.replace(/^\/leasehold(?=\/)/, '');
    const response = await createApp(app.deps()).fetch(
      new Request(`https://leasehold.test${path}${search}`, request),
    );
    // The doctor reads this header, and Node would put the machine's date in it.
    response.headers.set('date', new Date().toUTCString());
    return response;
  });
  afterAll(() => server.close());
  beforeEach(() => {
    for (const list of [requests, questions]) list.length = 0;
  });
  const url = server.url('');
  const token = await signToken(SCOPES.join(' '), { subject: 'cli-tests' });

  const terminalOf = (
    pieces: Readonly<Record<'out' | 'err', string[]>>,
    ownToken: string,
    options: RunOptions,
  ): Terminal => {
    const { answer, stdin = '', columns, colours = false, folder = '.' } = options;
    return {
      out: (text) => void pieces.out.push(text),
      err: (text) => void pieces.err.push(text),
      env: { LEASEHOLD_URL: url, LEASEHOLD_TOKEN: ownToken, ...options.env },
      columns,
      colours: { out: colours, err: colours },
      readStdin: async () => new TextEncoder().encode(stdin),
      ask:
        answer === undefined
          ? undefined
          : async (question) => {
              questions.push(question);
              return answer;
            },
      folder,
      now: options.now ?? (() => Date.now()),
      signal: new AbortController().signal,
    };
  };
  const run: AppWithCli['run'] = async (args, options = {}) => {
    const pieces: Record<'out' | 'err', string[]> = { out: [], err: [] };
    const { scope } = options;
    const ownToken = scope === undefined ? token : await signToken(scope);
    const terminal = terminalOf(pieces, ownToken, options);
    const code = await runCommandLine(args, terminal);
    return { code, out: pieces.out.join(''), err: pieces.err.join('') };
  };

  return {
    app,
    url,
    token,
    client: createCliClient({ url, token }),
    requests,
    questions,
    run,
    json: async <Value>(args: readonly string[], options?: RunOptions) => {
      const { out, err } = await run([...args, '--json'], options);
      if (out === '') throw new Error(err);
      return JSON.parse(out) as Value;
    },
  };
}
