/** The hosts that `leasehold/serverless` recognises. On any other one, the app passes `waitUntil` and `maxDuration` itself. */
import { webClock } from '../../../shared/lib/web-ports.ts';

type WaitUntil = (task: Promise<unknown>) => void;

/** What a host would otherwise need as options. */
export interface KnownHost {
  /** Begins the names of its workers. */
  readonly name: string;
  readonly waitUntil: WaitUntil;
  isInRequest(): boolean;
  /** The default of `maxDuration`. */
  readonly seconds: number;
  /** Only if those seconds count for the life of the process, and not per request: when that began. */
  readonly startedAt?: number;
  /** When the host ends the current invocation, if it tells that. */
  getDeadline?(): number;
  /** Where the newest deployment of this environment is. */
  getUrl(): string | undefined;
  /** What else a request needs to get there. */
  readonly headers?: Readonly<Record<string, string>>;
  getEnvironment(): string | undefined;
  readonly databaseUrl?: string | undefined;
}

interface Globals {
  readonly EdgeRuntime?: { readonly waitUntil?: WaitUntil };
  readonly Netlify?: {
    readonly context?: {
      readonly waitUntil: WaitUntil;
      readonly deploy: { readonly context: string; readonly id: string };
      readonly site: { readonly name: string; readonly url: string };
    } | null;
  };
  readonly [key: symbol]: { get?(): { deadline?: string; waitUntil?: WaitUntil } | undefined };
}

const host = globalThis as unknown as Globals;
const importedAt = webClock.now();

/** Returns the host on which this process runs, if we know it. */
export function detectHost(): KnownHost | undefined {
  return vercel(process.env) ?? netlify() ?? supabase(process.env);
}

/** It reads what `@vercel/functions` reads, so that apps need not install that. */
function vercel(env: NodeJS.ProcessEnv): KnownHost | undefined {
  // `vercel env pull` brings most variables of Vercel to a laptop, but not this one.
  if (!env['VERCEL_REGION'] || env['NODE_ENV'] === 'development') return undefined;
  const getContext = () => host[Symbol.for('@vercel/request-context')]?.get?.();
  const domain =
    env['VERCEL_ENV'] === 'production'
      ? env['VERCEL_PROJECT_PRODUCTION_URL']
      : env['VERCEL_BRANCH_URL'] || env['VERCEL_URL'];
  const bypass = env['VERCEL_AUTOMATION_BYPASS_SECRET'];
  return {
    name: 'vercel',
    seconds: 300,
    isInRequest: () => getContext()?.waitUntil !== undefined,
    waitUntil: (task) => getContext()?.waitUntil?.(task),
    getDeadline: () => Date.parse(getContext()?.deadline ?? ''),
    getUrl: () => domain && `https://${domain}`,
    headers: bypass ? { 'x-vercel-protection-bypass': bypass } : {},
    getEnvironment: () => env['VERCEL_ENV'],
  };
}

function netlify(): KnownHost | undefined {
  if (host.Netlify === undefined) return undefined;
  const getContext = () => host.Netlify?.context ?? undefined;
  return {
    name: 'netlify',
    seconds: 60,
    isInRequest: () => getContext() !== undefined,
    waitUntil: (task) => getContext()?.waitUntil(task),
    getUrl: () => {
      const { deploy, site } = getContext() ?? {};
      const isPreview = deploy !== undefined && !/^(?:production|dev)$/.test(deploy.context);
      return isPreview ? `https://${deploy.id}--${site?.name}.netlify.app` : site?.url;
    },
    getEnvironment: () => getContext()?.deploy.context.replace(/^dev$/, 'development'),
  };
}

/** A function sees its own name as the first part of the path. So one that is called `leasehold` needs no `path`. */
function supabase(env: NodeJS.ProcessEnv): KnownHost | undefined {
  if (host.EdgeRuntime?.waitUntil === undefined) return undefined;
  return {
    name: 'supabase',
    seconds: 150,
    isInRequest: () => true, // Only a request starts this runtime.
    startedAt: importedAt,
    waitUntil: (task) => host.EdgeRuntime?.waitUntil?.(task),
    getUrl: () => env['SUPABASE_URL'] && `${env['SUPABASE_URL']}/functions/v1`,
    getEnvironment: () => 'production',
    databaseUrl: env['SUPABASE_DB_URL'],
  };
}
