/** Where browsers and callers find the dashboard and the API. Routes do not depend on it: they stay `/dashboard/…` and `/v1/…`. */
export interface Mount {
  /** Path of the dashboard's first page. */
  readonly dashboard: string;
  /** What comes before `/v1`. It may be empty. */
  readonly api: string;
}

export const AT_ROOT: Mount = { dashboard: '/dashboard', api: '' };

/** The first part of each path that is not a page of the dashboard. */
const API_PARTS = new Set<string | undefined>(['v1', 'metrics', 'mcp', 'openapi.json']);

/**
 * Returns the addresses of an app that serves Leasehold under a path.
 *
 * @returns undefined for the path `/`: there, Leasehold is a service of its own
 * @example parseMount('/leasehold') // the dashboard is at /leasehold, and the API at /leasehold/v1
 */
export function parseMount(path: string): Mount | undefined {
  const prefix = path.replace(/\/+$/, '');
  return prefix === '' ? undefined : { dashboard: prefix, api: prefix };
}

/**
 * Turns a request of an app that serves Leasehold under a path into the request that `createApp` expects.
 *
 * @returns undefined if the request is not for Leasehold
 * @example mountedRequest(new Request('https://app.test/leasehold/jobs'), '/leasehold')?.url // https://app.test/dashboard/jobs
 */
export function mountedRequest(request: Request, path: string): Request | undefined {
  const mount = parseMount(path);
  if (mount === undefined) return request;
  const url = new URL(request.url);
  const route = toRoutePath(url.pathname, mount);
  if (route === undefined) return undefined;
  url.pathname = route;
  return new Request(url, request);
}

/** Returns the path of the route behind an address, or undefined if the address is not below the mount. */
export function toRoutePath(address: string, { api }: Mount = AT_ROOT): string | undefined {
  if (api === '') return address;
  if (address !== api && !address.startsWith(`${api}/`)) return undefined;
  const rest = address.slice(api.length);
  return API_PARTS.has(rest.split('/')[1]) ? rest : `/dashboard${rest}`;
}

/** Returns the address of a route, for links, redirects and forms. The opposite of `toRoutePath`. */
export function toAddress(route: string, { dashboard, api }: Mount = AT_ROOT): string {
  return isDashboardRoute(route)
    ? `${dashboard}${route.slice('/dashboard'.length)}`
    : `${api}${route}`;
}

export function isDashboardRoute(route: string): boolean {
  return route === '/dashboard' || route.startsWith('/dashboard/');
}
