/** The example app for AWS, as its guide builds and calls it. */
import { expect, onTestFinished, test, vi } from 'vitest';

import { packedPackage } from '../package/support/packed-package.ts';
import { createTestDatabase } from '../../support/database.ts';
import { hasPeer } from '../../support/peers.ts';
import { startCloud } from '../support/lambda/cloud.ts';
import { bufferedResponse, functionUrlEvent } from '../support/lambda/http-events.ts';
import { samBuild } from '../support/lambda/sam.ts';
import { readTemplate } from '../support/lambda/template.ts';

const LONG = { timeout: 900_000 };
const SOON = { timeout: 60_000 };

test.runIf(hasPeer('sam'))(
  'the example builds, signs a user up, and survives a connection that closed in a freeze',
  LONG,
  async () => {
    const path = 'docs/examples/aws-lambda/template.yaml';
    const { folder, remove } = await samBuild(path, await packedPackage());
    onTestFinished(remove);
    const database = await createTestDatabase({ clock: 'running' });
    onTestFinished(() => database.drop());
    await database.pool.query('create table users (email text)');
    const cloud = await startCloud({ retriesMs: [] });
    onTestFinished(() => cloud.close());
    const logs: string[] = [];
    const deploy = (name: string) => {
      const deployed = cloud.deploy({
        name: `app-${name.toLowerCase()}`,
        folder,
        handler: readTemplate(path).Resources[name]?.Properties['Handler'] as string,
        timeoutMs: 60_000,
        concurrency: 1,
        log: (line) => void logs.push(line),
        env: {
          DATABASE_URL: `${database.pgUrl}?application_name=${name}`,
          LEASEHOLD_WORKER_FUNCTION: 'app-work',
          WAKE_GROUP: 'leasehold',
          WAKE_ROLE_ARN: 'arn:aws:iam::123456789012:role/app-WakeRole',
        },
      });
      onTestFinished(() => deployed.close());
      return deployed;
    };
    const [signup, api, work] = [deploy('Signup'), deploy('Api'), deploy('Work')];
    const signUp = async (email: string): Promise<void> => {
      // What `curl -d` sends. A function URL delivers it in base64.
      const headers = { 'content-type': 'application/x-www-form-urlencoded' };
      const body = JSON.stringify({ email });
      expect(
        await signup.invoke(functionUrlEvent({ method: 'POST', path: '/', headers, body })),
      ).toEqual({
        kind: 'returned',
        result: { statusCode: 200, body: 'Check your inbox.' },
      });
      await vi.waitFor(() => expect(logs).toContain(`Welcome, ${email}!`), SOON);
      await cloud.settled();
    };

    await signUp('ada@example.com');
    expect(cloud.scheduler.schedules.size).toBe(1); // for the end of the job's lease
    const closed = await database.pool.query(
      `select pg_terminate_backend(pid, 60000) from pg_stat_activity
     where datname = current_database() and application_name in ('Signup', 'Work')`,
    );
    expect(closed.rowCount).toBeGreaterThan(1);
    await signUp('grace@example.com');
    expect([signup.started, work.started]).toEqual([1, 1]);

    const health = await api.invoke(
      functionUrlEvent({ method: 'GET', path: '/leasehold/v1/health' }),
    );
    expect(bufferedResponse('result' in health && health.result).status).toBe(200);
  },
);
