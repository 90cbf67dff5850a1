/** The worker of a video platform, as a process that a test can kill. */
import { defineJob, PermanentError } from '../../../../functions/package/index.ts';
import { leasehold } from '../../../../functions/package/node.ts';

const failed = new Set<string>();

const render = defineJob({
  type: 'video.render',
  run: (_job, { idempotencyKey }) => {
    if (failed.has(idempotencyKey)) return;
    failed.add(idempotencyKey);
    throw new PermanentError('ffmpeg could not write the rendition: no space left on the device', {
      code: 'handler_error',
    });
  },
});
const upload = defineJob({
  type: 'video.upload',
  run: async (_job, ctx) => {
    await ctx.spawn(
      'renditions',
      Array.from({ length: 3 }, () => render.job(undefined)),
    );
    await ctx.join('renditions', { onDeadChild: 'wait' });
  },
});
const transcode = defineJob({
  type: 'video.transcode',
  lease: '5 min',
  timeout: '1 h',
  run: (_job, ctx) => {
    ctx.log.info('Reading holiday.mov');
    ctx.progress(0.2, 'Pass 1');
    return new Promise<void>(() => undefined);
  },
});
const rollUp = defineJob({ type: 'stats.rollup', cron: '* * * * *', run: () => undefined });

await leasehold({ jobs: [render, upload, transcode, rollUp], version: '2.1.0' }).start();
process.stdout.write('started\n');
