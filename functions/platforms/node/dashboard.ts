/** `leasehold dashboard`: the dashboard for any database, served on this machine. It runs no jobs. */
import { createHash, randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { userInfo } from 'node:os';

import { parseConfig } from '../../../shared/lib/config.ts';
import { parseMount } from '../../http/mount.ts';
import { createCore } from '../../app/leasehold.ts';
import type { Invocation } from '../../app/leasehold.ts';
import { createHandler } from './handler.ts';
import { openDatabase } from './pg.ts';
import { createForward } from './wake-url.ts';
import { createIdlePlatform } from '../../app/resident.ts';
import { ensureSchema } from '../../../shared/database/schema.ts';
import type { Scope } from '../../../shared/lib/names.ts';

const PATH = '/leasehold';
/** Without `work`, because only workers and schedulers need that. */
const OPERATOR: readonly Scope[] = ['read', 'operate', 'enqueue', 'human', 'signal'];

interface DashboardOptions {
  readonly connectionString: string;
  readonly schema?: string | undefined;
  /** 0: any free one. */
  readonly port: number;
  readonly isReadOnly: boolean;
  /** The app that runs the jobs, and its secret. It is woken after each change. */
  readonly app?: { readonly url: string; readonly secret: string } | undefined;
}

/**
 * Starts the server on the loopback interface. Other users and web pages can reach that too, so it needs the secret of the link.
 *
 * @returns the link that signs in, and the function that stops the server
 * @throws {LeaseholdError} if the database is away or not migrated
 */
export async function startDashboard(options: DashboardOptions) {
  const { connectionString, port, isReadOnly, app } = options;
  const token = randomBytes(32).toString('base64url');
  const tokenHash = hash(token);
  // Comparing hashes tells a caller nothing by its time.
  const isToken = (text: string | null | undefined): boolean => hash(text ?? '') === tokenHash;
  // Browsers send a cookie to all ports of a host, so each dashboard has its own.
  const cookie = `leasehold_dashboard_${tokenHash.slice(0, 8)}`;
  const cookiePattern = new RegExp(`${cookie}=([\\w-]+)`);
  const visitor = {
    name: getUserName(),
    scopes: isReadOnly ? (['read'] as const) : OPERATOR,
    queues: 'all' as const,
  };
  const access = ({ headers }: Request) =>
    isToken(cookiePattern.exec(headers.get('cookie') ?? '')?.[1]) ? visitor : undefined;

  const core = createCore(
    { jobs: [], access, schema: options.schema },
    {
      mount: parseMount(PATH),
      options: [],
      getInvocation: async (): Promise<Invocation> => ({ runtime, platform }),
    },
  );
  const sql = await openDatabase(undefined, { DATABASE_URL: connectionString }, core.log);
  const runtime = core.createRuntime({
    sql,
    // Without the app's secret, only the link opens this dashboard: no bearer token, and no signal URL.
    env: {},
    defaultEnvironment: 'development',
  });
  const platform = {
    ...createIdlePlatform(runtime, 'dashboard'),
    forward:
      app && createForward(app.url, parseConfig({ LEASEHOLD_AUTH_SECRET: app.secret }), core.log),
  };
  await ensureSchema(runtime.ports.sql, runtime.ports.schema);

  const serve = async (request: Request): Promise<Response> => {
    if (!isToken(new URL(request.url).searchParams.get('token')))
      return await core.serve(request, PATH);
    const session = `${cookie}=${token}; Path=${PATH}; HttpOnly; SameSite=Strict`;
    return new Response(null, { status: 303, headers: { location: PATH, 'set-cookie': session } });
  };
  const server = createServer(createHandler(serve, PATH));
  await once(server.listen(port, '127.0.0.1'), 'listening');
  return {
    link: `http://127.0.0.1:${(server.address() as AddressInfo).port}${PATH}?token=${token}`,
    stop: (): void => server.close().closeAllConnections(),
  };
}

function hash(text: string): string {
  return createHash('sha256').update(text).digest('hex');
}

function getUserName(): string {
  try {
    return userInfo().username;
  } catch {
    return 'dashboard'; // In a container, the user may have no name.
  }
}
