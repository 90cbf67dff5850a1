/** The files of the board, as workerd serves them. */
import { afterAll, beforeAll, expect, test } from 'vitest';
import { BOARD_FILES } from '../../functions/board/built-files.ts';
import { createDeployment } from '../support/deployment.ts';
import type { DeployedWorker, Deployment } from '../support/deployment.ts';

let deployment: Deployment;
let worker: DeployedWorker;
beforeAll(async () => {
  deployment = await createDeployment();
  worker = await deployment.start();
});
afterAll(() => deployment.close());

const get = (path: string, headers: Record<string, string> = {}): Promise<Response> =>
  fetch(`${worker.url}${path}`, { headers, redirect: 'manual' });

test.each([
  ['board.js', 'text/javascript; charset=utf-8'],
  ['board.css', 'text/css; charset=utf-8'],
])('%s is the built file, and 304 if the browser has it already', async (name, type) => {
  const first = await get(`/board/assets/${name}`);
  expect(Object.fromEntries(first.headers)).toMatchObject({
    'content-type': type,
    'cache-control': 'no-cache',
    'x-content-type-options': 'nosniff',
    'cross-origin-resource-policy': 'same-origin',
  });
  expect((await first.text()) === BOARD_FILES[name]?.text).toBe(true);
  const etag = first.headers.get('etag') ?? '';
  expect(etag).not.toBe('');
  const again = await get(`/board/assets/${name}`, { 'if-none-match': etag });
  expect([again.status, await again.text()]).toEqual([304, '']);
});

test('no other file and no other address is served', async () => {
  for (const path of ['/board.js', '/assets/board.js', '/board/assets/', '/board/assets/x.js']) {
    expect([path, (await get(path)).status]).toEqual([path, 404]);
  }
});
