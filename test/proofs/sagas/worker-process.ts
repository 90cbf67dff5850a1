/** One Node process of `live.ts`. It sends its address once it runs jobs. */
import { leasehold } from '../../../functions/package/node.ts';
import { serveFetch } from '../../support/loopback-server.ts';
import { createLiveApp } from './live-app.ts';

process.on('disconnect', () => process.exit());
const app = createLiveApp(process.env['BANK_URL'] ?? '');
const jobs = leasehold(app.options);
await jobs.start();
const server = await serveFetch((request) => app.handle(jobs, request));
process.send?.(server.url(''));
