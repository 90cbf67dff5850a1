/** The files that `wrangler deploy` would upload for each environment of wrangler.toml, and their size. */
import { readFileSync } from 'node:fs';
import { gzipSync } from 'node:zlib';
import { describe, expect, inject, test } from 'vitest';
import { unstable_readConfig as readConfig } from 'wrangler';

import { ROOT } from '../../../../infra/dev/state-folder.ts';
import { parseConfig } from '../../../../shared/lib/config.ts';

const FILE = `${ROOT}/wrangler.toml`;
/** Our own limit, which catches a heavy import. Cloudflare allows far more. */
const MAX_COMPRESSED_KIB = 565;
/** The tested part of wrangler.toml, including the defaults of wrangler. */
interface Settings {
  readonly name: string;
  readonly services: readonly unknown[];
  readonly durable_objects: { readonly bindings: readonly unknown[] };
  readonly ratelimits: readonly unknown[];
  readonly migrations: readonly unknown[];
  readonly triggers: { readonly crons: readonly string[] };
  readonly observability: unknown;
  readonly vars: Readonly<Record<string, string>>;
}

const SECRETS = {
  DATABASE_URL: 'postgres://app:secret@ep-x.eu.aws.neon.tech/jobs',
  LEASEHOLD_AUTH_SECRET: 'a-secret-that-has-thirty-two-bytes',
};

test('C.6 wrangler builds the Worker, and the bundle stays small', () => {
  const { code } = inject('worker');
  const compressed = Math.round(gzipSync(code).length / 1024);
  process.stdout.write(
    `Worker bundle: ${Math.round(code.length / 1024)} KiB, ${compressed} KiB compressed\n`,
  );
  expect(compressed).toBeLessThan(MAX_COMPRESSED_KIB);
});

describe.each([undefined, 'staging'])('C.6 environment %s', (env) => {
  const read: unknown = readConfig({ config: FILE, env }, { hideWarnings: true });
  const config = read as Settings;

  test('is a separate Worker with a timer of its own, and needs no other binding', () => {
    expect(config.name).toBe(env === undefined ? 'leasehold' : `leasehold-${env}`);
    expect([config.services, config.durable_objects.bindings]).toEqual([[], []]);
    expect(config.migrations).toEqual([
      { tag: 'leasehold', new_sqlite_classes: ['LeaseholdTimer'] },
    ]);
  });

  test('has a generous limit for the requests of each caller, with its own counter', () => {
    const simple = { limit: 60_000, period: 60 };
    const id = env === undefined ? '51473019' : '51473020';
    expect(config.ratelimits).toEqual([{ name: 'LEASEHOLD_RATE_LIMIT', namespace_id: id, simple }]);
  });

  test('has a cron and keeps its logs', () => {
    expect(config.triggers.crons).toEqual(['* * * * *']);
    expect(config.observability).toMatchObject({ enabled: true });
  });

  test('contains no secret, and sweeps as often as its cron fires', () => {
    expect(config.vars).toEqual({
      LEASEHOLD_ENVIRONMENT: env,
      LEASEHOLD_SAFETY_SWEEP_MINUTES: '1',
    });
    expect(parseConfig({ ...SECRETS, ...config.vars })).toMatchObject({
      timedWakes: true,
      safetySweepMs: 60_000,
    });
  });
});

test('wrangler.toml lists the names of all secrets that the Worker needs, without values', () => {
  const text = readFileSync(FILE, 'utf8');
  for (const name of Object.keys(SECRETS)) expect(text).toContain(name);
  expect(text).not.toMatch(/whsec_\w{8}|postgres:\/\/\w+:/);
});
