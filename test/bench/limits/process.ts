/** One Node process of the app. It sends its address once it runs jobs. */
import { leasehold } from '../../../functions/package/node.ts';
import { serveFetch } from '../../support/loopback-server.ts';
import { createApp, type AppSettings } from './app.ts';

const app = createApp(JSON.parse(process.env['APP_SETTINGS'] ?? '') as AppSettings);
const jobs = leasehold(app.options);
await jobs.start({ concurrency: Number(process.env['SLOTS']) });
const server = await serveFetch((request) => app.handle(jobs, request));
process.on('disconnect', () => process.exit());
process.send?.(server.url(''));
