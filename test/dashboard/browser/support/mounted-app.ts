import { afterAll } from 'vitest';

import { createApp } from '../../../../functions/http/app.ts';
import { mountedRequest, parseMount } from '../../../../functions/http/mount.ts';
import { useApp } from '../../../support/app.ts';
import type { TestApp, AppOptions } from '../../../support/app.ts';
import { serveFetch } from '../../../support/loopback-server.ts';

/** A web app that serves Leasehold under a path. It has no pages of its own. */
export interface MountedApp {
  readonly url: string;
  readonly leasehold: TestApp;
}

/** Call it at the top of a file. Its tests share their rows, because pages stay open between them. */
export async function useMountedApp(path: string, options?: AppOptions): Promise<MountedApp> {
  const leasehold = await useApp({ ...options, resetPer: 'file' });
  const deps = leasehold.deps({ mount: parseMount(path) });
  const server = await serveFetch((outer) => {
    const request = mountedRequest(outer, path);
    return request === undefined
      ? new Response('The app answers', { status: 404 })
      : createApp(deps).fetch(request);
  });
  afterAll(() => server.close());
  return { url: server.url(''), leasehold };
}
