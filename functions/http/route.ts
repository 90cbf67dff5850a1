/** What the HTTP app takes, and what a route is. Every other file of this folder builds on these types. */
import type { Context } from 'hono';

import type { CallContext, Method, Operation } from '../../shared/api/operation.ts';
import type { DispatchDeps } from '../../shared/dispatch/platform.ts';
import type { LiveFeed } from '../../shared/history/log.ts';
import type { Scope } from '../../shared/lib/names.ts';
import type { MetricsSource } from '../../shared/metrics/metrics.ts';
import type { Mount } from './mount.ts';

/** What the HTTP app needs for one invocation. It includes the dispatcher's ports, because calls wake workers and run jobs. */
export interface HttpDeps extends DispatchDeps, Pick<CallContext, 'keepPlan' | 'waits'> {
  /** Announces committed changes, and follows the event log. */
  readonly feed: LiveFeed;
  /** The numbers for `GET /metrics`. */
  readonly metrics: MetricsSource;
  /** The extensions. Pass the same array each time: the router is built once per array. */
  readonly use: readonly (DispatchDeps['use'][number] & { readonly routes?: readonly Route[] })[];
  /** The app's `access`. Undefined: only tokens count. */
  readonly identify?: Identify;
  /** The other apps of this deployment, to which the dashboard links. */
  readonly getOtherApps?: () => readonly {
    name: string;
    path: string;
    identify: Identify | undefined;
  }[];
  /** The token of `leasehold dev`, which has all scopes. Undefined: the app does not run under `leasehold dev`. */
  readonly devToken?: string;
  /** The other origins whose pages may watch a job. */
  readonly watchOrigins?: readonly string[];
  /** Where the app serves Leasehold. Undefined: it is a service of its own, which insists on https. */
  readonly mount?: Mount | undefined;
}

/** Returns nothing for callers that the app does not let in. */
export type Identify = (request: Request) => Promise<Visitor | undefined | null>;

/**
 * The person or service that `access` has identified. Leasehold validates this object at run time. If it has an unknown field or an
 * invalid value, the caller gets a 403 and `access_invalid` is logged.
 */
export interface Visitor {
  /** The name under which their actions are recorded. */
  readonly name: string;
  /** What they may do. With `['read']`, they can change nothing. There is no default. */
  readonly scopes: readonly Scope[] | 'everything';
  /** The queues that they may use. Required if `scopes` lists `enqueue` or `work`; otherwise the default is all queues. An explicit `undefined` is rejected, so that a failed lookup can't grant access. */
  readonly queues?: readonly string[] | 'all';
}

/** A route without `access` rejects every call. With `any_token`, the calls that it makes for the caller check the scope. */
export interface Route extends Pick<
  Operation,
  'access' | 'idempotencyKey' | 'isUnderLease' | 'letsSleep'
> {
  readonly method: Method;
  /** Path pattern of Hono, such as `/v1/jobs/:id`. */
  readonly path: string;
  /** Whether the route uses the database. Then the schema is checked first. */
  readonly database: boolean;
  /** The largest body in bytes. Default: `MAX_BODY_BYTES`. */
  readonly largestBody?: () => number;
  /** The app adds headers to the response. So don't return one of `fetch` or `Response.redirect`: theirs cannot change. */
  handle(context: RouteContext, deps: HttpDeps): Response | Promise<Response>;
}

/** Each request brings its own ports, so the app is built only once. */
export type AppEnv = { Bindings: HttpDeps; Variables: RequestVariables };
export type RouteContext = Context<AppEnv>;

interface RequestVariables extends Caller {
  requestId: string;
  /** The apps that the caller's token is for. Undefined: it has no token. */
  tokenApps: readonly string[] | 'all' | undefined;
  /** When the request arrived, in local milliseconds. */
  startedAt: number;
  /** Pattern of the path. It is safe to log, because it holds no ids. */
  route: string | undefined;
  /** How much of the body may be read, and for how long. Small until the caller is known. */
  bodyLimit: BodyLimit;
  /** The body, if something before the route has read it. */
  bodyBytes: Uint8Array | undefined;
  /** Sends another request of the same caller through the whole app, like a request from outside. */
  callApp: (request: Request) => Promise<Response>;
}

/** The caller, as its token or the app describes it. On a public route, it has no scopes. */
export interface Caller extends Pick<CallContext, 'actor' | 'scopes' | 'expiresAtMs'> {
  /** The only queues that the caller may use. Undefined: all. */
  readonly queues: ReadonlySet<string> | undefined;
}

export interface BodyLimit {
  readonly maxBytes: number;
  readonly timeoutMs: number;
}
