/** Runs librdkafka's mock cluster, which speaks Kafka's protocol, and the services of docs/guides/brokers.md. */
import { spawn } from 'node:child_process';
import { existsSync } from 'node:fs';
import { delimiter, join } from 'node:path';
import { createInterface } from 'node:readline';
import { onTestFinished } from 'vitest';

import { bundleForNode, openDatabase, readSample } from '../../../hosts/support/sample-app.ts';
import { kill } from '../../../support/processes.ts';

/** Debian's `kcat` contains the mock cluster. Without it, the tests with Kafka are left out. */
export const HAS_KCAT = (process.env['PATH'] ?? '')
  .split(delimiter)
  .some((folder) => existsSync(join(folder, 'kcat')));

/** The job of the outbox guide. It prints each order that it reserves. */
export const STOCK_JOB = `${readSample('guides/outbox.md', 'const applyOrderEvent').replace('export const', 'const')}
  async function reserve({ orderId }) { console.log('reserved ' + orderId); }
`;

/** Starts a cluster for this test, and returns its address on loopback. It lives as long as a consumer of an unused topic. */
export async function startKafka(): Promise<string> {
  const args = ['-C', '-b', 'unused', '-t', 'unused', '-X', 'test.mock.num.brokers=1'];
  const child = spawn('kcat', args, { stdio: ['ignore', 'ignore', 'pipe'] });
  onTestFinished(() => kill(child));
  return await new Promise((resolve, reject) => {
    child.once('exit', () => reject(new Error('kcat ended before it named its address.')));
    createInterface(child.stderr).on('line', (line) => {
      const [address] = /127\.0\.0\.1:\d+/.exec(line) ?? [];
      if (address !== undefined) resolve(address);
    });
  });
}

/** Runs a file of the guide in its own process, with its own database. */
export async function startService(file: 'shop.ts' | 'stock.ts', broker: string) {
  const { pool, pgUrl } = await openDatabase();
  const sample = readSample('guides/brokers.md', `// ${file}`);
  const folder = await bundleForNode({ 'main.ts': STOCK_JOB + sample });
  const child = spawn(process.execPath, ['--no-warnings', join(folder, 'main.mjs')], {
    env: { DATABASE_URL: pgUrl, KAFKA_BROKER: broker, KAFKAJS_NO_PARTITIONER_WARNING: '1' },
    stdio: ['ignore', 'pipe', 'inherit'],
  });
  onTestFinished(() => kill(child));
  const reserved: string[] = [];
  createInterface(child.stdout).on('line', (line) => {
    if (line.startsWith('reserved ')) reserved.push(line.slice('reserved '.length));
  });
  return { pool, reserved };
}
