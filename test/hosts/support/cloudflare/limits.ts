/**
 * Runs inside of workerd, between the app and the runtime, and enforces the limits that Cloudflare documents and local workerd
 * ignores. Where the documents allow two readings, it takes the stricter one.
 *
 * - A top-level request is one from outside, a cron call, an alarm, or a call of a durable object. The invocations that it
 *   causes through `exports.default` share its budget.
 * - An object's calls count as calls of its newest request, also those that its alarm makes. So the depth can grow in a circle.
 * - Each limit that bites writes `{"limit": name}` to the log.
 * - A deploy reaches requests at once. An object keeps the version that it started with, until it restarts or workerd evicts it
 *   after ten idle seconds. Its calls of the Worker run its own version.
 */
import { AsyncLocalStorage } from 'node:async_hooks';

export interface Limits {
  /** Calls of `fetch` that wait for their headers. Further ones wait in line. */
  readonly connections: number;
  /** Invocations of the Worker, with the first one. */
  readonly invocations: number;
  /** Calls of `fetch`, and of the Worker itself. */
  readonly subrequests: number;
  /** If false, each invocation has its own subrequests. `npm run accept` finds out which is true on Cloudflare. */
  readonly sharesSubrequests: boolean;
  /** Calls of durable objects. */
  readonly serviceCalls: number;
  readonly depth: number;
  readonly waitUntilMs: number;
  readonly alarmMs: number;
}

/** What is deployed. Versions are numbered from 0. */
export interface Rollout {
  readonly version: number;
  /** In a gradual deployment, this version gets every other request and half of the objects. */
  readonly beside?: number;
  /** The version that the timer starts with, if that isn't `version`. */
  readonly timer?: number;
  /** The version that all objects start with, if the deploy hasn't reached their data centre yet. */
  readonly objects?: number;
}

/** An object has started. */
export interface ObjectStart {
  readonly name: string;
  readonly version: number;
}

type Counted = 'invocations' | 'subrequests' | 'serviceCalls';
interface Budget extends Record<Counted | 'connections', number> {
  readonly line: (() => void)[];
  /** Resolves when the top-level request is cut off. */
  readonly cut: PromiseWithResolvers<void>;
}

interface Invocation {
  readonly budget: Budget;
  /** The budget that pays for this invocation's subrequests, if that isn't `budget`. */
  readonly own?: Budget;
  /** The Worker's own depth, or that of the object. */
  readonly origin: { depth: number };
  readonly waitUntil: (task: Promise<unknown>) => void;
}

/* oxlint-disable typescript/no-explicit-any -- it passes on whatever the app and the runtime give */

const DEPTH_HEADER = 'emulator-depth';

/**
 * Replaces `fetch`, and returns what replaces the rest.
 *
 * @param workers the real module `cloudflare:workers`
 * @param roundTripMs how long each call of a durable object is on its way
 */
export function enforce(workers: any, limits: Limits, roundTripMs: number) {
  const invocations = new AsyncLocalStorage<Invocation>();
  /** The budgets of calls that are on their way. Local workerd runs all invocations in one isolate. */
  const passed = new Map<number, Budget>();
  let calls = 0;
  /** The runners whose alarms run now. */
  const busy = new Set<string>();
  /** Whether the next call that starts the relay hangs. */
  let losesRelay = false;
  const usage = { invocations: 0, objectRequests: 0, storageWrites: 0 };
  let rollout: Rollout = { version: 0 };
  let requests = 0;
  const starts: ObjectStart[] = [];
  const choose = (lot: number): number =>
    (lot % 2 === 1 ? rollout.beside : undefined) ?? rollout.version;
  const getVersionOf = (name: string): number =>
    rollout.objects ??
    (name.startsWith('timer')
      ? (rollout.timer ?? rollout.version)
      : choose(new TextEncoder().encode(name).reduce((sum, byte) => sum + byte, 0)));

  const current = (): Invocation => {
    const invocation = invocations.getStore();
    if (invocation === undefined) throw new Error('This code runs outside of every request.');
    return invocation;
  };
  // oxlint-disable-next-line no-console -- the log is the only way out of workerd that spends no budget
  const report = (limit: keyof Limits): void => console.log(JSON.stringify({ limit }));
  const spend = (budget: Budget, limit: Counted): void => {
    budget[limit] += 1;
    if (budget[limit] <= limits[limit]) return;
    report(limit);
    throw new Error(`Too many ${limit}.`);
  };
  const nextDepth = (): number => {
    const depth = current().origin.depth + 1;
    if (depth <= limits.depth) return depth;
    report('depth');
    throw new Error('Subrequest depth limit exceeded.');
  };

  // workerd calls `pull` outside of the asynchronous context that has created the stream. It still belongs to that request.
  globalThis.ReadableStream = new Proxy(ReadableStream, {
    construct: (Real, [source, ...rest], target) => {
      const pull = source?.pull && AsyncLocalStorage.bind(source.pull.bind(source));
      return Reflect.construct(Real, [pull ? { ...source, pull } : source, ...rest], target);
    },
  });

  const realFetch = globalThis.fetch;
  globalThis.fetch = async (...request) => {
    const { budget, own = budget } = current();
    spend(own, 'subrequests');
    if (budget.connections < limits.connections) budget.connections += 1;
    else {
      // Without a timer, workerd would end a request that only waits for another one.
      const alive = setTimeout(() => undefined, limits.alarmMs);
      await new Promise<void>((resolve) => budget.line.push(resolve));
      clearTimeout(alive);
    }
    try {
      return await realFetch(...request);
    } finally {
      const next = budget.line.shift();
      if (next === undefined) budget.connections -= 1;
      else next();
    }
  };

  const self = (version: number, { props }: any) => ({
    fetch: async (...request: unknown[]) => {
      const { budget, own = budget } = current();
      spend(own, 'subrequests');
      spend(budget, 'invocations');
      if (losesRelay && props?.leasehold?.task.task === 'relay') {
        losesRelay = false;
        await new Promise((resolve) => setTimeout(resolve, limits.alarmMs));
      }
      const emulator = { depth: nextDepth(), call: (calls += 1), version };
      passed.set(emulator.call, budget);
      return await workers.exports.default({ props: { ...props, emulator } }).fetch(...request);
    },
  });
  const limitedStub = (stub: any) =>
    new Proxy(
      {},
      {
        get:
          (_, method) =>
          async (...args: any[]) => {
            spend(current().budget, 'serviceCalls');
            if (roundTripMs > 0) await new Promise((resolve) => setTimeout(resolve, roundTripMs));
            if (method !== 'fetch') return await stub.emulator(nextDepth(), method, args);
            const request = new Request(args[0], args[1]);
            request.headers.set(DEPTH_HEADER, String(nextDepth()));
            return await stub.fetch(request);
          },
      },
    );
  const limitedNamespace = (real: any): object => ({
    getByName: (...args: unknown[]) => limitedStub(real.getByName(...args)),
    jurisdiction: (name: string) => limitedNamespace(real.jurisdiction(name)),
  });
  const getExports = (version: number) =>
    new Proxy(
      {},
      {
        get: (_, name) => {
          const real = workers.exports[name];
          if (name === 'default') return (options: unknown) => self(version, options);
          if (real?.getByName === undefined) return real;
          return limitedNamespace(real);
        },
      },
    );

  /** When the promises of `waitUntil` have ended, workerd itself cancels the timers and calls that are left. */
  const invoke = async (
    context: any,
    handle: (version: number, context: unknown) => unknown,
  ): Promise<unknown> => {
    const { call, depth = 0, version = choose((requests += 1)) } = context.props?.emulator ?? {};
    const budget = passed.get(call) ?? createBudget();
    const own = limits.sharesSubrequests ? budget : createBudget();
    passed.delete(call);
    usage.invocations += 1;
    const { promise: ended, resolve: end } = Promise.withResolvers<void>();
    const waitUntil = (task: Promise<unknown>): void =>
      context.waitUntil(Promise.race([task, ended]));
    const limited = { props: context.props, exports: getExports(version), waitUntil };
    // The timer ends with the invocation, so it fires only if work is left.
    const countDown = (): unknown =>
      setTimeout(() => {
        report('waitUntilMs');
        end();
        if (call === undefined) budget.cut.resolve();
      }, limits.waitUntilMs);
    if (call !== undefined) void budget.cut.promise.then(countDown);
    try {
      return await invocations.run(
        { budget, own, origin: { depth }, waitUntil },
        handle,
        version,
        limited,
      );
    } finally {
      countDown();
    }
  };

  /** Cloudflare bills a row for each key and each alarm. */
  const countWrites = (storage: any, methods: readonly string[]): void => {
    for (const method of methods) {
      const write = storage[method].bind(storage);
      storage[method] = (...args: any[]) => {
        const hasManyKeys = typeof args[0] === 'object' && !method.endsWith('Alarm');
        usage.storageWrites += hasManyKeys ? Object.keys(args[0]).length : 1;
        return write(...args);
      };
    }
  };

  /**
   * What tests can see and do: `/emulator/usage`, `/emulator/starts`, `/emulator/relay`, `/emulator/alarm` and `/emulator/runners`,
   * with GET or DELETE, and `PUT /emulator/rollout`.
   */
  const control = async (request: Request): Promise<Response> => {
    const { url, method } = request;
    if (url.endsWith('/rollout'))
      return Response.json([(rollout = (await request.json()) as Rollout)]);
    if (url.endsWith('/starts')) return Response.json(starts);
    if (url.endsWith('/usage')) return Response.json([usage]);
    if (url.endsWith('/relay')) return Response.json([(losesRelay = method === 'DELETE')]);
    const objects = workers.exports.LeaseholdTimer;
    if (url.endsWith('/alarm')) {
      // The Worker is an app without a name, or the shop.
      const timers = ['timer', 'timer:shop'].map((name) => objects.getByName(name));
      const alarms = await Promise.all(timers.map((timer) => timer.emulatorAlarm(method)));
      return Response.json(alarms.filter((alarm) => alarm !== null));
    }
    const names = [...busy];
    if (method === 'DELETE') {
      busy.clear();
      await Promise.allSettled(names.map((name) => objects.getByName(name).emulatorRestart()));
    }
    return Response.json(names);
  };

  const limitObject = (Base: new (...args: any[]) => any) =>
    class extends Base {
      readonly #origin = { depth: 0 };

      constructor(state: any, env: unknown) {
        countWrites(state.storage, ['put', 'delete', 'deleteAll', 'setAlarm', 'deleteAlarm']);
        countWrites(state.storage.kv, ['put', 'delete']);
        super(state, env);
      }

      emulator(depth: number, method: string, args: unknown[]): unknown {
        return this.#enter(depth, () => this[method](...args));
      }

      /** Another Worker calls this through its binding, which we don't wrap. So assume that a job in a runner is calling. */
      receive(...args: unknown[]): unknown {
        return this.#enter(2, () => super.receive(...args));
      }

      /** Shows the alarm to a test, or loses it. */
      async emulatorAlarm(method: string): Promise<number | null> {
        if (method === 'DELETE') await this['ctx'].storage.deleteAlarm();
        return await this['ctx'].storage.getAlarm();
      }

      emulatorRestart(): void {
        this['ctx'].abort('The time for deferring the new code is over.');
      }

      fetch(request: Request): unknown {
        return this.#enter(Number(request.headers.get(DEPTH_HEADER)), () => super.fetch(request));
      }

      async alarm(info: unknown): Promise<void> {
        const { name } = this['ctx'].id;
        const timer = setTimeout(() => {
          report('alarmMs');
          this['ctx'].abort('The alarm took too long.');
        }, limits.alarmMs);
        try {
          if (name.startsWith('runner')) busy.add(name);
          await this.#enter(0, () => super.alarm(info));
        } finally {
          busy.delete(name);
          clearTimeout(timer);
        }
      }

      #enter<Value>(depth: number, run: () => Value): Value {
        this.#origin.depth = depth;
        usage.objectRequests += 1;
        const { waitUntil } = workers;
        return invocations.run({ budget: createBudget(), origin: this.#origin, waitUntil }, run);
      }
    };

  return {
    getExports,
    waitUntil: (task: Promise<unknown>) => current().waitUntil(task),
    /** Takes each version's default export and `env`. */
    limitWorker: (versions: any[], envs: unknown[]) => ({
      fetch: (request: Request, _env: unknown, context: unknown) =>
        request.url.includes('/emulator/')
          ? control(request)
          : invoke(context, (at, limited) => versions[at].fetch(request, envs[at], limited)),
      scheduled: (event: unknown, _env: unknown, context: unknown) =>
        invoke(context, (at, limited) => versions[at].scheduled(event, envs[at], limited)),
    }),
    /** Takes each version's class and `env`. */
    limitObjects: (versions: any[], envs: unknown[]) => {
      const limited = versions.map(limitObject);
      type Limited = (typeof limited)[number];
      return new Proxy(limited[0] as Limited, {
        construct: (_, [state]) => {
          const version = getVersionOf(state.id.name);
          starts.push({ name: state.id.name, version });
          return new (limited[version] as Limited)(state, envs[version]);
        },
      });
    },
  };
}

function createBudget(): Budget {
  const cut = Promise.withResolvers<void>();
  return { connections: 0, invocations: 1, subrequests: 0, serviceCalls: 0, line: [], cut };
}
