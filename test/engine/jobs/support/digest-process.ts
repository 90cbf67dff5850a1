/** A worker that prints its first mail, and is killed before it can record that it was sent. */
import { writeSync } from 'node:fs';

import { loadDigestApp } from './digest-app.ts';

const { jobs, pool } = loadDigestApp(process.argv[2] ?? '', (mail) => {
  writeSync(1, JSON.stringify(mail));
  process.kill(process.pid, 'SIGKILL');
  return new Promise(() => undefined);
});
await jobs.runDue();
await pool.end();
