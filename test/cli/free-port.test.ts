import { spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { createServer } from 'node:net';
import { expect, test } from 'vitest';

import { freePort } from '../../infra/dev/processes.ts';

test('a port stays reserved against all processes until its server listens', async () => {
  const port = await freePort();
  await expect(freePort(port)).rejects.toThrow('EADDRINUSE');
  const module = new URL('../../infra/dev/processes.ts', import.meta.url).href;
  // The neighbour also takes a port of its own, which must not keep it alive.
  const script = `const { freePort } = await import('${module}');
    await freePort();
    console.log(await freePort(${port}).catch(({ code }) => code));`;
  const neighbour = spawnSync(process.execPath, ['-e', script], {
    encoding: 'utf8',
    timeout: 20_000,
  });
  expect(neighbour).toMatchObject({ status: 0, stdout: 'EADDRINUSE\n' });
  await using server = createServer();
  await once(server.listen(port, '127.0.0.1'), 'listening');
});
