/** Which hosts a job can call: public ones, or those that its code lists, but never other private networks. */
import { describe, expect, test } from 'vitest';
import { z } from 'zod';

import { httpRequest } from '../../../functions/package/http-request.ts';
import { defineJob } from '../../../shared/handlers/define-job.ts';
import type { Job } from '../../../shared/handlers/define-job.ts';
import type { Outbound } from '../../../shared/lib/ports.ts';
import { useApp } from '../../support/app.ts';
import { breaksInvariant } from '../../support/audit.ts';
import { SIGNING_KEY } from '../../support/receiver.ts';
import { HOSTILE_HOSTS } from './support/hostile-hosts.ts';

const options = { secrets: [SIGNING_KEY], allowHttp: true };
const toPublic = httpRequest({ ...options, allowedHosts: 'public' }, { type: 'public' });
const toListed = httpRequest(
  { ...options, allowedHosts: ['hooks.example.com'] },
  { type: 'listed' },
);
const toNone = httpRequest({ ...options, allowedHosts: [] }, { type: 'none' });
/** A careless handler: all of the request comes from the payload. */
const readPage = defineJob({
  type: 'page.read',
  schema: z.looseObject({ url: z.string() }),
  run: async ({ payload }, { fetch }) => (await fetch(payload.url, payload as object)).status,
});

const app = await useApp({ jobs: [toPublic, toListed, toNone, readPage] });

/** Runs one job per payload. Returns the requests that reach the network, and the errors of dead jobs. */
async function send({ type }: Job, payloads: readonly object[], lookup?: Outbound['lookup']) {
  const jobs = payloads.map((payload) => ({ type, payload }));
  expect((await app.call('POST', '/v1/jobs/batch', { body: { jobs } })).status).toBe(201);
  const requests: object[] = [];
  const outbound: Outbound = {
    ...(lookup && { lookup }),
    fetch: async ({ url, redirect }, connection) => {
      requests.push({ url, redirect, addresses: connection?.addresses });
      return new Response('done');
    },
  };
  for (const _ of payloads) {
    const request = await app.request('POST', '/v1/work', { body: { queue: type } });
    await app.callApp({ deps: app.deps({ outbound }) }, request);
  }
  breaksInvariant('accepted_is_kept');
  const { rows } = await app.database.pool.query<{ code: string }>(
    `delete from leasehold.dead_jobs returning error ->> 'code' as code`,
  );
  return { requests, dead: rows.map(({ code }) => code) };
}

const HOOK = { url: 'https://hooks.example.com/in' };
const REJECTED = { requests: [], dead: ['target_rejected'] };

describe('a job cannot make its handler call a private network', () => {
  // target.test.ts tries them all.
  const hostile = HOSTILE_HOSTS.filter((_, at) => at % 5 === 0).map(([, host]) => ({
    url: `https://${host}/latest/meta-data/`,
  }));

  test.each([
    ['with a handler that fetches a URL from the payload', readPage],
    ['with httpRequest for public hosts', toPublic],
  ])('%s', async (_name, job) => {
    const dead = hostile.map(() => 'target_rejected');
    expect(await send(job, hostile)).toEqual({ requests: [], dead });
  });

  test('with a payload that lists the host itself', async () => {
    const payload = { url: 'https://10.0.0.1/', allowedHosts: ['10.0.0.1'] };
    expect(await send(readPage, [payload])).toEqual(REJECTED);
  });

  test('with a name that resolves to a private address', async () => {
    expect(await send(toPublic, [HOOK], async () => ['93.184.215.14', '10.0.0.1'])).toEqual(
      REJECTED,
    );
  });

  test('with a name that resolves to another address after the check, or with a redirect', async () => {
    const responses = [['93.184.215.14'], ['169.254.169.254']];
    const payload = { ...HOOK, redirect: 'follow' };
    const { requests } = await send(readPage, [payload], async () => responses.shift() ?? []);
    expect(requests).toEqual([{ ...HOOK, redirect: 'manual', addresses: ['93.184.215.14'] }]);
  });
});

test('plain http needs allowHttp', async () => {
  const plain = { url: 'http://example.com/' };
  expect(await send(readPage, [plain])).toEqual(REJECTED);
  expect(await send(toPublic, [plain])).toMatchObject({ requests: [plain], dead: [] });
});

describe('httpRequest with a list of hosts', () => {
  test('calls a listed host, even a private one', async () => {
    const sent = await send(toListed, [HOOK], async () => ['10.0.0.1']);
    expect(sent).toMatchObject({ requests: [HOOK], dead: [] });
  });

  test('calls no other host, and none with an empty list', async () => {
    expect(await send(toListed, [{ url: 'https://example.com/' }])).toEqual(REJECTED);
    expect(await send(toNone, [HOOK])).toEqual(REJECTED);
  });
});
