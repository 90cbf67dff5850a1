import { describe, expect, test } from 'vitest';

import { webIds } from '../../../shared/lib/web-ports.ts';
import { useApp } from '../../support/app.ts';

const app = await useApp();

const JOB = { queue: 'emails', type: 'email.send', payload: { to: 'ada@example.com' } };

function pathsOf(body: Readonly<Record<string, unknown>>): string[] {
  return (body['problems'] as { path: string }[]).map(({ path }) => path);
}

describe('reading jobs', () => {
  test.each(['nonsense', '%00', '00000000-0000-4000-8000-000000000000'])(
    'an invalid id is 400: %s',
    async (id) => {
      const { status, body } = await app.call('GET', `/v1/jobs/${id}`);
      expect(status).toBe(400);
      expect(pathsOf(body)).toEqual(['id']);
    },
  );

  test('an unknown id is 404', async () => {
    expect((await app.call('GET', `/v1/jobs/${webIds.uuidv7()}`)).body).toMatchObject({
      status: 404,
      code: 'not_found',
    });
  });

  test('a list continues on the next page', async () => {
    const ids: unknown[] = [];
    for (let at = 0; at < 5; at += 1) {
      const { body } = await app.call('POST', '/v1/jobs', { body: { ...JOB, queue: 'paged' } });
      ids.unshift(body['id']);
    }
    const seen: unknown[] = [];
    let cursor = '';
    for (let page = 0; page < 10; page += 1) {
      const { body } = await app.call('GET', `/v1/jobs?queue=paged&limit=2${cursor}`);
      seen.push(...(body['jobs'] as { id: string }[]).map(({ id }) => id));
      if (body['next_cursor'] === null) break;
      cursor = `&cursor=${body['next_cursor'] as string}`;
    }
    expect(seen).toEqual(ids);
  });

  test.each([
    ['limit=0', 'limit'],
    ['limit=201', 'limit'],
    ['limit=ten', 'limit'],
    ['state=lost', 'state'],
    ['cursor=%27', 'cursor'],
    ['queue=', 'queue'],
    ['sort=asc', 'sort'],
    ['queue=a&queue=b', 'queue'],
    ['__proto__=1', '__proto__'],
  ])('an invalid query is 400: %s', async (query, path) => {
    const { status, body } = await app.call('GET', `/v1/jobs?${query}`);
    expect(status).toBe(400);
    expect(pathsOf(body)).toEqual([path]);
  });
});
