/** Runs the jobs on your own server. On Vercel it does nothing: add Queues or a cron there (docs/start-nextjs.md). */
export async function register() {
  if (process.env.NEXT_RUNTIME === 'nodejs') {
    const { jobs } = await import('./lib/jobs');
    const running = await jobs.start();
    // Next.js ends the process at these signals, so its listeners must wait for running steps.
    for (const signal of ['SIGTERM', 'SIGINT'] as const) {
      const listeners = process.listeners(signal);
      process.removeAllListeners(signal).on(signal, async () => {
        await running.stop();
        if (listeners.length === 0) process.exit();
        for (const listener of listeners) listener(signal);
      });
    }
  }
}
