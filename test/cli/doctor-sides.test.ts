/** The doctor with different database users, tokens and variables. */
import { randomBytes } from 'node:crypto';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, describe, expect, test } from 'vitest';

import type { Finding } from '../../infra/cli/doctor/finding.ts';
import { LEASEHOLD_AUTH_SECRET, signToken, useApp } from '../support/app.ts';
import { askDoctor } from '../support/ask-doctor.ts';
import type { Report } from '../support/ask-doctor.ts';
import { withCli } from '../support/with-cli.ts';

const cli = await withCli(await useApp({ clock: 'running' }));
const folder = mkdtempSync(join(tmpdir(), 'leasehold-doctor-'));
afterAll(async () => {
  rmSync(folder, { recursive: true, force: true });
});

describe('the database user', () => {
  /** Runs the doctor as a new database user with this grant. */
  async function doctorAsUser(grant: string): Promise<Report> {
    const name = `doctor_${randomBytes(4).toString('hex')}`;
    const { pool, pgUrl } = cli.app.database;
    await pool.query(`create role ${name} login password 'secret-of-the-user'`);
    try {
      if (grant !== '') await pool.query('select leasehold.grant_role($1, $2)', [grant, name]);
      const url = new URL(pgUrl);
      url.username = name;
      url.password = 'secret-of-the-user';
      return await askDoctor(cli, { env: { DATABASE_URL: url.href } });
    } finally {
      await pool.query(`drop owned by ${name}`);
      await pool.query(`drop role ${name}`);
    }
  }

  test('the service user fails no check, and skips the one on query plans', async () => {
    const { ok, findings } = await doctorAsUser('service');
    expect(findings.filter(({ status }) => status === 'fail')).toEqual([]);
    expect(ok).toBe(true);
    const plans = findings.find(({ check }) => check === 'database.plans');
    expect(plans).toMatchObject({ status: 'skipped' });
    expect(plans?.todo).toContain('owner');
  });

  test('a user without rights learns what to grant', async () => {
    const { findings } = await doctorAsUser('');
    const schema = findings.find(({ check }) => check === 'database.schema');
    expect(schema).toMatchObject({ status: 'fail' });
    expect(schema?.todo).toMatch(/grant_role\('service', 'doctor_/);
  });

  test('a user who can only read learns which role it lacks', async () => {
    const { findings } = await doctorAsUser('reader');
    const own = findings.find(({ check }) => check === 'database.own_rights');
    expect(own).toMatchObject({ status: 'fail' });
    expect(own?.found).toContain('lacks the service role');
  });

  test('an unreachable database is reported without the password', async () => {
    const DATABASE_URL = 'postgres://someone:very-secret@127.0.0.1:9/jobs';
    const { code, findings } = await askDoctor(cli, { env: { DATABASE_URL } });
    expect(code).toBe(1);
    expect(findings.at(-1)).toMatchObject({ check: 'database.reachable', status: 'fail' });
    expect(JSON.stringify(findings)).not.toContain('very-secret');
  });
});

describe('the service and its variables', () => {
  test('an unreachable service is reported once', async () => {
    const { code, findings } = await askDoctor(cli, {
      env: { LEASEHOLD_URL: 'http://127.0.0.1:9' },
    });
    expect(code).toBe(1);
    const service = findings.filter(({ check }) => check.startsWith('service'));
    expect(service).toMatchObject([{ check: 'service.reachable', status: 'fail' }]);
  });

  test('tells an expired token from a token of another deployment', async () => {
    const expiresAt = Math.floor(Date.now() / 1000) - 60;
    const ended = await askDoctor(cli, {
      env: { LEASEHOLD_TOKEN: await signToken('read', { expiresAt }) },
    });
    const findingOf = (report: Report, name: string): Finding | undefined =>
      report.findings.find(({ check }) => check === name);
    expect(findingOf(ended, 'service.token')?.found).toContain('expired');
    const secret = 'another-secret-of-at-least-32-bytes-x';
    const other = await askDoctor(cli, {
      env: { LEASEHOLD_TOKEN: await signToken('read', { secret }) },
    });
    expect(findingOf(other, 'service.token')?.status).toBe('ok');
    expect(findingOf(other, 'service.ready')?.todo).toContain('signed for this deployment');
  });

  test('reads variables from a file, and names each wrong one without its value', async () => {
    const line = `LEASEHOLD_AUTH_SECRET=${LEASEHOLD_AUTH_SECRET}\n`;
    writeFileSync(join(folder, 'vars'), line);
    const args = ['doctor', '--env-file', 'vars', '--json'];
    const env = { DATABASE_URL: cli.app.database.pgUrl };
    const good = JSON.parse((await cli.run(args, { folder, env })).out) as Report;
    expect(good.findings[0]).toMatchObject({ check: 'config', status: 'ok' });
    const names = ['LEASEHOLD_AUTH_SECRET', 'LEASEHOLD_SAFETY_SWEEP_MINUTES'];
    writeFileSync(join(folder, 'vars'), names.map((name) => `${name}=too-short-secret\n`).join(''));
    const { code, out } = await cli.run(args, { folder, env });
    expect(code).toBe(1);
    const bad = (JSON.parse(out) as Report).findings.filter(({ check }) => check === 'config');
    expect(bad.map(({ todo }) => todo)).toEqual(names.map((name) => `Set ${name}.`));
    expect(out).not.toContain('too-short-secret');
    const none = await cli.run(['doctor', '--env-file', 'nowhere'], { folder });
    expect(none).toMatchObject({ code: 2, out: '' });
  });

  test('without the service, reads the last tick from the database', async () => {
    const { findings } = await askDoctor(cli, {
      env: { LEASEHOLD_TOKEN: '', LEASEHOLD_URL: 'https://jobs.example.com' },
    });
    const checks = findings.map(({ check }) => check);
    expect(checks).toContain('database.tick');
    expect(checks).not.toContain('service.tick');
  });

  test('warnings exit with 1 only with --strict', async () => {
    const env = { DATABASE_URL: cli.app.database.pgUrl };
    expect(await cli.run(['doctor'], { env })).toMatchObject({ code: 0 });
    expect(await cli.run(['doctor', '--strict'], { env })).toMatchObject({ code: 1 });
  });
});
