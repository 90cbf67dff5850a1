import { inject } from 'vitest';

import { freePort } from '../../../../infra/dev/processes.ts';
import { localToken, type TokenClaims } from '../../../../infra/dev/secrets.ts';
import type { ShopSettings } from '../../../hosts/acceptance/app/shop.ts';
import { AUTH_SECRET } from '../../../hosts/support/host.ts';
import { createTestDatabase, type OwnDatabase } from '../../../support/database.ts';
import { startProgram, type Program } from '../../../support/program.ts';

/** The subject of a token, its scopes and its queues. */
export type TokenOf = Pick<TokenClaims, 'subject' | 'scopes' | 'queues'>;

export interface Deployment {
  readonly database: OwnDatabase;
  token(of: TokenOf): Promise<string>;
  /** Stops all that runs, and drops the database. */
  close(): Promise<void>;
}

/** A database, and any number of processes of the shop that use it. */
export interface ShopDeployment extends Deployment {
  start(settings?: ProcessSettings): Promise<ShopProcess>;
}

export interface ProcessSettings {
  /** A `web` process runs no jobs. Default: `worker`. */
  readonly role?: 'web' | 'worker';
  /** Default: 1. */
  readonly release?: 1 | 2;
  readonly variables?: Readonly<Record<string, string>>;
}

export interface ShopProcess {
  readonly url: string;
  /** Stops it as a deployment does. Its running jobs return to their queues. */
  stop(): Promise<void>;
}

export const VERSIONS = { 1: '1.4.0', 2: '1.5.0' } as const;

export async function createShopDeployment(): Promise<ShopDeployment> {
  const database = await createTestDatabase({ clock: 'running' });
  const programs: Program[] = [];
  return {
    database,
    token: (of) => localToken(AUTH_SECRET, { ...of, days: 1 }),
    start: async ({ role = 'worker', release = 1, variables } = {}) => {
      const port = await freePort();
      const settings: ShopSettings = { release, options: { path: '/dashboard' } };
      const program = startProgram(process.execPath, ['main.ts'], {
        cwd: inject('shop'),
        env: {
          NODE_COMPILE_CACHE: process.env['NODE_COMPILE_CACHE'],
          NODE_ENV: 'production',
          // As under `npm start`.
          npm_package_version: VERSIONS[release],
          ROLE: role,
          PORT: String(port),
          DATABASE_URL: database.pgUrl,
          LEASEHOLD_AUTH_SECRET: AUTH_SECRET,
          SHOP_SETTINGS: JSON.stringify(settings),
          STOP_TIMEOUT: '1 s',
          ...variables,
        },
      });
      programs.push(program);
      await program.until('listening');
      return { url: `http://127.0.0.1:${port}`, stop: () => end(program, 'SIGTERM') };
    },
    close: async () => {
      await Promise.all(programs.map((program) => end(program, 'SIGKILL')));
      await database.drop();
    },
  };
}

async function end(program: Program, signal: NodeJS.Signals): Promise<void> {
  program.signal(signal);
  await program.exit;
}
