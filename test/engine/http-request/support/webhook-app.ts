/** An app that sends webhooks to its customers' endpoints, on a fixture with the clock `shared`. */
import { text } from 'node:stream/consumers';
import { onTestFinished } from 'vitest';

import { httpRequest } from '../../../../functions/package/http-request.ts';
import type { Endpoint, EndpointOptions } from '../../../../functions/package/http-request.ts';
import type { Alert, Job } from '../../../../functions/package/index.ts';
import { leasehold } from '../../../../functions/package/node.ts';
import { signingKey } from '../../../../infra/dev/secrets.ts';
import { advanceClock } from '../../../support/clock.ts';
import type { Fixture } from '../../../support/fixture.ts';
import { startLoopbackServer } from '../../../support/loopback-server.ts';
import { RecordingLog } from '../../../support/recording-log.ts';

export const KEY = signingKey();

interface Setup {
  readonly options?: Partial<EndpointOptions>;
  readonly definition?: object;
  readonly jobs?: readonly Job[];
}

/** The receiver responds with the status in its path, and echoes all that it knows. `/hangs` never responds, and `?wait=` sets `Retry-After`. */
export async function createWebhookApp(db: Fixture, setup: Setup = {}) {
  const receiver = await startLoopbackServer();
  onTestFinished(() => receiver.close());
  const requests: { body: string; headers: Record<string, string> }[] = [];
  receiver.serve((request, response) => {
    const { url = '', headers } = request;
    void text(request).then((body) => {
      requests.push({ body, headers: headers as Record<string, string> });
      const [, wait] = url.split('?wait=');
      if (wait) response.setHeader('retry-after', wait);
      if (url !== '/hangs')
        response.writeHead(Number(url.slice(1, 4))).end(JSON.stringify({ url, headers, KEY }));
    });
  });

  const endpoints = new Map<string, Endpoint>();
  const [deaths, errors, alerts] = [[] as Error[], [] as unknown[], [] as Alert[]];
  const deliver = httpRequest(
    { allowedHosts: ['127.0.0.1:*'], endpoint: (id) => endpoints.get(id), ...setup.options },
    { onDead: (_, error) => void deaths.push(error), ...setup.definition },
  );
  const log = new RecordingLog();
  const jobs = leasehold({
    jobs: [deliver, ...(setup.jobs ?? [])],
    database: db.pool,
    logger: log,
    onError: (error) => void errors.push(error),
    onAlert: (alert) => void alerts.push(alert),
  });
  return {
    jobs,
    deliver,
    requests,
    deaths,
    errors,
    alerts,
    log,
    register: (id: string, path: string, more: Partial<Endpoint> = {}) => {
      endpoints.set(id, { url: receiver.url(path), secrets: [KEY], ...more });
      return id;
    },
    /** Adds a job for each endpoint, and runs what is due. */
    send: async (...ids: string[]) => {
      const added = await jobs.enqueue(ids.map((endpoint) => deliver.job({ endpoint })));
      await jobs.runDue();
      return added;
    },
    /** Lets time pass, and runs the app whenever it asks to be woken. */
    runUntil: async (ms: number) => {
      const endsAt = Date.now() + ms;
      for (;;) {
        const { nextRunAt = Infinity } = await jobs.runDue();
        if (Date.now() >= endsAt) return;
        await advanceClock(db.pool, Math.max(1, Math.min(Number(nextRunAt), endsAt) - Date.now()));
      }
    },
  };
}
