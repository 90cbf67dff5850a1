import { createDeployment } from '../../support/deployment.ts';
import type { StartForm } from './form.ts';

/** The Worker that wrangler would deploy, in workerd. */
export const startWorkerdForm: StartForm = async (variables, database) => {
  const deployment = await createDeployment(undefined, database);
  const worker = await deployment.start(variables);
  return {
    fetch: (path, init) => fetch(`${worker.url}${path}`, withoutHugeUpload(init)),
    drain: () => worker.runCron(),
    close: () => deployment.close(),
  };
};

/**
 * The Worker rejects a huge body by its declared length, and workerd then closes the connection. A client that is still writing
 * may fail before it reads the response. So declare the length, and send only the first byte.
 */
function withoutHugeUpload(init: RequestInit = {}): RequestInit {
  if (typeof init.body !== 'string' || init.body.length <= 4 * 1024 * 1024) return init;
  const headers = new Headers(init.headers);
  headers.set('content-length', String(Buffer.byteLength(init.body)));
  const first = Buffer.from(init.body.slice(0, 1));
  const body = new ReadableStream({ start: (stream) => stream.enqueue(first) });
  return { ...init, headers, body, duplex: 'half' };
}
