import type { IncomingMessage } from 'node:http';
import { Readable } from 'node:stream';
import { pipeline } from 'node:stream/promises';

import { createApp } from '../../../../functions/http/app.ts';
import { mountedRequest, parseMount } from '../../../../functions/http/mount.ts';
import { createAppHarness } from '../../../api/support/app-harness.ts';
import type { AppHarness, HarnessOptions } from '../../../api/support/app-harness.ts';
import { startLoopbackServer } from '../../../support/loopback-server.ts';

/** A web app that serves Leasehold under a path. It has no pages of its own. */
export interface MountedApp {
  readonly url: string;
  readonly leasehold: AppHarness;
  close(): Promise<void>;
}

export async function createMountedApp(
  path: string,
  options?: HarnessOptions,
): Promise<MountedApp> {
  const leasehold = await createAppHarness(options);
  const deps = leasehold.deps({ mount: parseMount(path) });
  const server = await startLoopbackServer();
  server.serve((incoming, outgoing) => {
    const request = mountedRequest(requestOf(incoming), path);
    const answered =
      request === undefined
        ? Promise.resolve(new Response('The app answers', { status: 404 }))
        : createApp(deps).fetch(request);
    void answered.then(async ({ status, headers, body }) => {
      outgoing.writeHead(status, Object.fromEntries(headers));
      // It fails when the browser leaves the page, which ends the live stream.
      await pipeline(body ?? [], outgoing).catch(() => undefined);
    });
  });
  return {
    url: server.url(''),
    leasehold,
    close: async () => {
      await server.close();
      await leasehold.close();
    },
  };
}

function requestOf(incoming: IncomingMessage): Request {
  const { method = 'GET', headers, url = '/' } = incoming;
  return new Request(new URL(url, `http://${headers.host ?? ''}`), {
    method,
    headers: Object.entries(headers).map(([name, value]) => [name, String(value)]),
    ...(method === 'GET' ? {} : { body: Readable.toWeb(incoming), duplex: 'half' }),
  } as RequestInit);
}
