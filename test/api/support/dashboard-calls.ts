import type { HttpDeps } from '../../../functions/http/route.ts';
import { createApp } from '../../../functions/http/app.ts';
import { signToken } from '../../support/app.ts';
import type { TestApp } from '../../support/app.ts';

export const ORIGIN = 'https://leasehold.test';
/** The header that a browser sends with a request from a page of the same origin. */
export const OWN_PAGE = { 'sec-fetch-site': 'same-origin' };

interface Where {
  readonly origin?: string;
  readonly deps?: HttpDeps;
}

/** Sends requests as a browser does. */
export interface DashboardCalls {
  send(path: string, init?: RequestInit, where?: Where): Promise<Response>;
  signIn(
    form: Readonly<Record<string, string>>,
    how?: { readonly headers?: Readonly<Record<string, string>>; readonly origin?: string },
  ): Promise<Response>;
  /** Signs in, and returns the cookie as a browser sends it. */
  session(scope?: string, subject?: string): Promise<string>;
}

/** @param app called for each request, because the app starts after the test file is read */
export function dashboardCalls(app: () => TestApp): DashboardCalls {
  const calls: DashboardCalls = {
    send: async (path, init = {}, { origin = ORIGIN, deps = app().deps() } = {}) =>
      await createApp(deps).fetch(new Request(`${origin}${path}`, init)),
    signIn: async (form, { headers = OWN_PAGE, ...where } = {}) => {
      const body = new URLSearchParams(form);
      return await calls.send('/dashboard/sign-in', { method: 'POST', headers, body }, where);
    },
    session: async (scope = 'read enqueue', subject = 'anna') => {
      const token = await signToken(scope, { subject });
      const [cookie = ''] = (await calls.signIn({ token })).headers.getSetCookie();
      return cookie.split(';', 1).join();
    },
  };
  return calls;
}

export async function codeOf(response: Response): Promise<unknown> {
  return ((await response.json()) as { readonly code?: string }).code;
}
