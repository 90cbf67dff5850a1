/**
 * What random apps are made of. Each feature is one row, which changes a plain app. A new feature of the product adds a row
 * here; a new kind of action or disturbance also needs its case in `app.ts` or `run.ts`.
 *
 * Rows apply from top to bottom, so those that add jobs come first. Each has its own random numbers for each job. So an app
 * without one feature keeps the others nearly as they were, and a failure can be shrunk.
 */
import { crc32 } from 'node:zlib';
import type { Duration } from 'leasehold';

import { SeededRandom } from '../../support/seeded-random.ts';
import {
  BURST,
  findAction,
  getAdded,
  getChildren,
  getExclusiveKeys,
  getJob,
  getKeyConcurrency,
  LONG,
  QUEUE_BY_TYPE,
  ROWS,
  SHORT_LEASE_MS,
  takesSecondPermit,
  WAYS,
} from './plan.ts';
import type {
  Action,
  Disturbance,
  Overrun,
  Plan,
  PlannedJob,
  Producer,
  Queue,
  QueueSettings,
  Use,
  Write,
} from './plan.ts';

interface Feature {
  /** The share of apps that have it. Default: `USUAL_SHARE`. */
  readonly share?: number;
  /** The same among apps that run as functions. Default: `share`. */
  readonly functionShare?: number;
  /** Changes the app. */
  readonly app?: (plan: Plan, random: SeededRandom) => unknown;
  /** Changes a job. It is called for about half of them. */
  readonly job?: (job: PlannedJob, random: SeededRandom, plan: Plan) => unknown;
  /** Changes a producer. It is called for about half of them. */
  readonly producer?: (producer: Producer, random: SeededRandom, plan: Plan) => unknown;
}

const USUAL_SHARE = 0.25;
const LAST_LEVEL = 2;
const SHORT_LIMIT = '1 s';
const RACES = ['race', 'any', 'ctx.race'] as const;
const TAG = 'import';

const FEATURES = {
  functions: { share: 0, functionShare: 1, app: (plan) => (plan.maxDuration = 300) },

  // More jobs
  batches: {
    share: 0.15,
    job: (job) => (job.type = 'bulk'),
  },
  children: { share: 0.4, job: (job, random, plan) => job.level === 0 && spawn(job, random, plan) },
  grandchildren: { job: (job, random, plan) => job.level === 1 && spawn(job, random, plan) },
  call: {
    job: (job, random, plan) => {
      if (job.type === 'bulk' || job.level === LAST_LEVEL) return;
      insert(job, random, {
        do: 'call',
        children: [addJob(plan, `${job.name}c`, job.level + 1, random)],
      });
    },
  },
  finish: {
    share: 0.35,
    job: (job, random, plan) => (job.finish = createWrites(job, 'f', random, plan)),
  },
  stepTransactions: {
    job: (job, random, plan) =>
      insertStep(job, random, { do: 'transaction', writes: createWrites(job, 't', random, plan) }),
  },
  namedAdds: {
    job: (job, random, plan) =>
      job.type !== 'bulk' &&
      job.level < LAST_LEVEL &&
      insert(job, random, {
        do: 'add',
        job: addJob(plan, `${job.name}n`, LAST_LEVEL, random),
        as: random.pick(['job', 'list', 'event'] as const),
      }),
  },

  // Handlers
  join: {
    share: 0.7,
    app: ({ jobs }, random) => {
      for (const job of jobs.filter((one) => findAction(one, 'spawn'))) {
        const onDeadChild = random.pick(['continue', 'continue', undefined, 'wait'] as const);
        if (random.chance(0.8)) job.script.push({ do: 'join', options: { onDeadChild } });
      }
    },
  },
  cancellingJoins: {
    share: 0.2,
    job: (job) => {
      const join = findAction(job, 'join');
      if (join) join.options = { onDeadChild: 'cancel' };
    },
  },
  resultSchemas: { app: (plan) => (plan.parsesResults = true) },
  steps: {
    share: 0.4,
    job: (job, random) => {
      for (const name of ['one', 'two'].slice(random.below(2)))
        insertStep(job, random, { do: 'step', name, ms: random.below(30) });
    },
  },
  changedSteps: {
    share: 0.15,
    app: ({ changes }) => changes.push('steps'),
    job: (job, random) => {
      const change = random.pick(['renamed', 'unmarked', 'inserted', 'removed'] as const);
      insertChange(job, random, { do: 'step', name: change, ms: random.below(30), change });
    },
  },
  renamesInBackoff: {
    share: 0.1,
    app: ({ changes }) => changes.push('steps'),
    job: (job, random) => {
      const change = random.pick(['renamed', 'unmarked'] as const);
      const retry = { failures: 1, options: { backoff: '250 ms' } } as const;
      insertStep(job, random, { do: 'step', name: `${change} try`, ms: 0, change, ...retry });
    },
  },
  renamedWaits: {
    share: 0.1,
    app: ({ changes }) => changes.push('steps'),
    job: (job, random) => {
      const change = random.pick(['renamed', 'unmarked'] as const);
      insertChange(job, random, { do: 'sleep', time: '20 ms', change });
    },
  },
  readsOutsideOfSteps: {
    share: 0.1,
    app: (plan, random) => (plan.digest = random.pick(['plain', 'wrapped'] as const)),
  },
  forgottenAwaits: {
    share: 0.15,
    job: (job, random) =>
      insertStep(job, random, { do: 'forget', ms: random.below(150), failures: random.below(2) }),
  },
  sleeps: { job: (job, random) => insertStep(job, random, { do: 'sleep', time: short(random) }) },
  signals: {
    job: (job, random, plan) => {
      const timeout = random.chance(0.3) && { timeout: short(random) };
      insertStep(job, random, { do: 'waitFor', ...timeout });
      if (random.chance(0.4)) disturb(plan, random, { do: 'signal', job: job.name });
    },
  },
  eventWaits: {
    share: 0.5,
    job: ({ script }) => script.map((action) => action.do === 'waitFor' && (action.isEvent = true)),
  },
  since: {
    share: 0.5,
    job: ({ script }) =>
      script.map((action) => action.do === 'waitFor' && (action.hasSince = true)),
  },
  backfills: {
    share: 0.15,
    app: (plan, random) =>
      (plan.backfill = {
        ...(random.chance(0.5) && { perSecond: 20 }),
        ...(random.chance(0.5) && { orderingKey: 'prints' }),
      }),
  },
  questions: {
    job: (job, random, plan) => {
      insertStep(job, random, { do: 'askPerson' });
      if (random.chance(0.4)) disturb(plan, random, { do: 'answer', job: job.name });
    },
  },
  failures: {
    job: (job, random) => insert(job, random, { do: 'fail', times: random.between(1, 2) }),
  },
  stepFailures: {
    job: ({ script }) => script.map((action) => action.do === 'step' && (action.failures = 1)),
  },
  deaths: {
    job: (job, random) => {
      if (random.chance(0.5)) return;
      const isPermanent = random.chance(0.5);
      if (!isPermanent) job.options.maxAttempts = 1;
      insert(job, random, { do: 'fail', times: 1, isPermanent });
    },
  },
  snoozes: {
    share: 0.15,
    job: (job, random) => insert(job, random, { do: 'snooze', time: shortOrLong(random) }),
  },
  logs: { job: (job, random) => say(job, random, 'log') },
  streams: { job: (job, random) => say(job, random, 'stream') },
  stepOutput: {
    // What a job says would depend on its version, if only one of them has the step, or both run it.
    job: ({ script }) =>
      script.map(
        (action) =>
          action.do === 'step' &&
          (action.change ?? 'renamed') === 'renamed' &&
          (action.speaks = true),
      ),
  },
  stepBackoff: {
    job: (job, random) =>
      insertStep(job, random, {
        do: 'step',
        name: 'flaky',
        ms: 0,
        failures: 2,
        options: { backoff: short(random) },
      }),
  },
  jitter: {
    app: ({ queues }, random) =>
      (queues[pickQueue(random)].backoff = random.chance(0.5)
        ? '30 ms'
        : { initial: '20 ms', max: '80 ms', factor: 1.5, jitter: random.pick([0, 0.3]) }),
  },
  sla: { app: ({ queues }, random) => (queues[pickQueue(random)].sla = '1 s') },
  queueSlots: { app: (plan, random) => (plan.queueSlots = random.between(1, 3)) },
  oddText: { job: (job) => (job.text = 'a\0\ud83d \ufffd0000') },
  stepTimeout: {
    share: 0.15,
    job: (job, random) => {
      const options = {
        timeout: short(random),
        ...(random.chance(0.5) && { backoff: short(random) }),
      };
      insertStep(job, random, { do: 'step', name: 'slow', ms: 0, hangs: true, options });
    },
  },
  provisionalSteps: {
    job: (job, random) =>
      insertStep(job, random, {
        do: 'step',
        name: 'draft',
        ms: 0,
        speaks: random.chance(0.5),
        options: { provisional: true, maxAttempts: 20 },
      }),
  },
  nestedSteps: {
    share: 0.1,
    job: (job, random) =>
      insertStep(job, random, { do: 'step', name: 'outer', ms: 0, nests: true }),
  },
  undos: {
    job: (job, random) =>
      insertStep(job, random, {
        do: 'saga',
        isPermanent: random.chance(0.5),
        rethrows: random.chance(0.3),
      }),
  },
  // The job dies of its last step, after all errors that it has caught, and a person retries it.
  retriedSteps: {
    app: (plan) => (plan.retriesDeadJobs = true),
    job: ({ type, script }) =>
      type !== 'bulk' &&
      script.push({ do: 'step', name: 'receipt', ms: 0, failures: 1, isPermanent: true }),
  },
  codeDuringWaits: {
    share: 0.15,
    job: (job, random) => insertStep(job, random, { do: 'lookup', ms: random.between(5, 400) }),
  },
  loopsUntilSignal: {
    job: (job, random) => {
      const action = { do: 'copy', isStep: random.chance(0.3) } as const;
      if (job.type !== 'bulk' && random.chance(0.5)) job.script.push(action);
      else insertStep(job, random, action);
    },
  },
  timeLimits: {
    job: (job, random, { limits }) => {
      limits[job.type].timeout = SHORT_LIMIT;
      // After half of its time, an attempt hands over to the next one.
      if (!stallCopy(job) && random.chance(0.4))
        insertStep(job, random, { do: 'step', name: 'long', ms: 550 });
    },
  },
  progressEvery: {
    share: 0.4,
    job: (job, _random, plan) => {
      if (!stallCopy(job)) return;
      plan.limits[job.type].progressEvery = SHORT_LIMIT;
      shortenLeases(plan);
    },
  },
  cutImports: {
    job: (job, random) =>
      (job.imports = {
        from: random.pick(['list', 'generator'] as const),
        cut: random.pick(['server', 'network'] as const),
      }),
  },
  overruns: {
    share: 0.1,
    job: (job, random, { limits }) => {
      const transaction = findAction(job, 'transaction');
      const place = random.weighted({
        handler: 1,
        step: job.type === 'bulk' ? 0 : 1,
        transaction: transaction ? 4 : 0,
        finish: job.finish ? 4 : 0,
      });
      const isStep = place === 'step' || place === 'transaction';
      const overrun: Overrun = {
        limit: isStep && random.chance(0.8) ? 'step' : 'job',
        way: random.pick(WAYS),
        isInStatement: random.chance(0.5),
      };
      if (overrun.limit === 'job') limits[job.type].timeout = SHORT_LIMIT;
      if (place === 'finish') job.finishOverrun = overrun;
      else if (place === 'transaction' && transaction) transaction.overrun = overrun;
      else insert(job, random, { do: 'outlive', isStep, overrun });
    },
  },
  // A function is frozen when its invocation ends.
  lingeringCode: {
    share: 0.15,
    functionShare: 0,
    job: (job, random) => insertStep(job, random, { do: 'linger', way: random.pick(WAYS) }),
  },
  fanOuts: {
    share: 0.15,
    job: (job, random) => {
      const way = random.pick(
        random.chance(0.5) ? WAYS : (['finish', 'named', 'uniqueKey'] as const),
      );
      if (way === 'finish') [job.finish, job.finishFansOut] = [job.finish ?? [], true];
      else insertStep(job, random, { do: 'fanOut', isStep: random.chance(0.3), way });
    },
  },
  poller: {
    share: 0.15,
    app: (plan, random) => (plan.poller = random.pick(['finish', 'named'] as const)),
  },
  parallelWaits: {
    job: (job, random) => {
      if (job.type === 'bulk') return;
      const waits = job.script.findIndex((action) =>
        ['waitFor', 'askPerson', 'join', 'call'].includes(action.do),
      );
      const sleep = (): Action => ({ do: 'sleep', time: short(random), isParallel: true });
      if (waits >= 0) job.script.splice(waits + 1, 0, sleep());
      else job.script.unshift(sleep(), sleep());
    },
  },
  parallelSteps: { share: 0.4, app: ({ jobs }) => runConcurrently(jobs, isQuietStep) },
  concurrentOutput: {
    share: 0.5,
    app: ({ jobs }) => runConcurrently(jobs, (action) => 'text' in action),
  },
  races: {
    job: ({ script }, random) => {
      for (const action of script.filter(isQuietStep))
        action.race = { with: random.pick(RACES), loser: 'sleep' };
    },
  },
  hangingLosers: {
    share: 0.15,
    job: ({ type, script }, random, { limits }) => {
      const quiet = script.filter(isQuietStep);
      const action = quiet.length > 0 ? random.pick(quiet) : undefined;
      if (action === undefined) return;
      action.race = {
        with: random.pick(RACES),
        loser: 'step',
        ...(random.chance(0.8) && { maxAttempts: 2 }),
      };
      // A running step keeps its slot until the time limit, also while the job waits for others. The default is 15 minutes.
      const isStopped = action.race.with === 'ctx.race' || action === script.at(-1);
      if (!isStopped || action.do !== 'sleep' || action.isParallel)
        limits[type].timeout = SHORT_LIMIT;
    },
  },
  internal: { job: ({ type }, _random, { limits }) => (limits[type].internal = true) },
  largeResults: { share: 0.08, job: (job) => (job.resultBytes = 70_000) },
  largeSignals: { job: (job, random) => (job.signalBytes = random.pick([81_000, 1_000_000])) },
  retryAfter: {
    job: (job, random) =>
      (job.retryAfter = random.pick(['0', '1', 'Sun, 06 Nov 1994 08:49:37 GMT'])),
  },
  cappedTimeouts: { share: 0, functionShare: 0.3, app: (plan) => (plan.hasLongTimeouts = true) },
  onDead: { share: 0.4, app: ({ hooks }) => hooks.push('onDead') },
  onCancel: { share: 0.4, app: ({ hooks }) => hooks.push('onCancel') },

  // Options of jobs
  fairShare: {
    share: 0.3,
    app: (plan, random) => {
      plan.fairQueue = 'main';
      if (random.chance(0.8)) plan.queues.main.keyConcurrency = random.between(1, 3);
      for (const job of plan.jobs) job.tenant = random.pick(['acme', 'acme', 'bolt']);
    },
  },
  orderingKey: {
    share: 0.4,
    job: (job, random, { fairQueue }) => {
      if (QUEUE_BY_TYPE[job.type] !== fairQueue) job.options.orderingKey = pickKey(job, random);
    },
  },
  dedup: {
    job: (job, random) => {
      job.options.dedupKey = pickDedupKey(job, random);
      // The job that adds it may have the same key.
      job.options.onDuplicate ??= 'return';
    },
  },
  replace: {
    job: (job, random, plan) => {
      if (isChild(plan, job)) return;
      job.options.dedupKey = pickDedupKey(job, random);
      job.options.onDuplicate = 'replace';
    },
  },
  unique: { job: (job, random) => (job.options.uniqueKey = pickKey(job, random)) },
  debounce: {
    job: (job, random, plan) => {
      if (isChild(plan, job) || job.options.dedupKey !== undefined) return;
      job.options.debounce = { key: pickKey(job, random), wait: short(random) };
    },
  },
  expiry: { share: 0.15, job: (job, random) => (job.options.expiresIn = short(random)) },
  priority: {
    job: (job, random) => (job.options.priority = random.pick(['urgent', 'high', 'low'] as const)),
  },
  delay: { job: (job, random) => (job.options.delay = shortOrLong(random)) },

  signalsByKey: {
    share: 0.6,
    app: (plan, random) => {
      plan.signalsByKey = true;
      for (const job of plan.jobs)
        if (findAction(job, 'waitFor') && getExclusiveKeys(plan, [job.name]).length === 0)
          job.options[random.pick(['dedupKey', 'uniqueKey'] as const)] = job.name;
    },
  },

  // Limits
  concurrency: {
    app: ({ queues }, random) => (queues[pickQueue(random)].concurrency = random.between(1, 2)),
  },
  rateLimit: {
    share: 0.15,
    app: ({ queues }, random) =>
      (queues[pickQueue(random)].rateLimit = { units: random.between(2, 4), per: '200 ms' }),
  },
  queueAttempts: { app: ({ queues }, random) => (queues[pickQueue(random)].maxAttempts = 20) },
  defaults: {
    app: (plan) => (plan.defaults = { maxAttempts: 18, maxCrashes: 3, deadRetention: '30 days' }),
  },
  maxErrors: {
    share: 0.15,
    job: ({ type }, random, { limits }) => (limits[type].maxErrors = random.between(1, 3)),
  },
  maxCrashes: {
    job: ({ type }, random, { limits }) => (limits[type].maxCrashes = random.between(1, 2)),
  },
  keyConcurrency: { share: 0.1, app: ({ queues }) => (queues.side.keyConcurrency = 2) },
  jobLimits: {
    app: (plan, random) => {
      plan.permits = random.pick([1, 1, 2]);
      for (const job of plan.jobs.filter(({ type }) => type !== 'bulk'))
        job.uses = pickUses('seats', createRandom(plan.seed, 'seats', job.name));
    },
  },
  stepLimits: {
    app: (plan, random) => {
      plan.permits ??= random.pick([1, 1, 2]);
      for (const job of plan.jobs) {
        const ofJob = createRandom(plan.seed, 'lines', job.name);
        job.stepUses = pickUses('lines', ofJob);
        // Such a job fails at its first step, so most get only their rate, and go on to meet the other features.
        if (takesSecondPermit(job) && ofJob.chance(0.75))
          job.stepUses = job.stepUses.filter(({ name }) => name === 'units');
      }
    },
  },

  // Middleware
  middleware: { app: ({ middleware }) => middleware.push('passes') },
  throwBeforeNext: { share: 0.1, app: ({ middleware }) => middleware.push('throwsBefore') },
  throwAfterNext: { share: 0.1, app: ({ middleware }) => middleware.unshift('throwsAfter') },
  willRetry: { app: ({ middleware }) => middleware.push('asksWillRetry') },
  mapError: { app: ({ middleware }) => middleware.push('mapsErrors') },

  // Producers
  enqueueList: { producer: (producer) => (producer.way = 'enqueueList') },
  transactions: {
    share: 0.6,
    app: ({ rounds }) =>
      rounds.flat().map((one) => one.way === 'enqueue' && (one.way = 'transaction')),
  },
  tx: {
    producer: (producer) => {
      if (producer.way === 'enqueue') producer.way = 'transaction';
      producer.passesTx = true;
    },
  },
  rows: {
    share: 0.5,
    producer: ({ writes }, random) =>
      writes.splice(random.below(writes.length + 1), 0, { row: random.below(ROWS) }),
  },
  rollbacks: { producer: (producer, random) => (producer.rollsBack = random.chance(0.6)) },
  // Two writers of one row would fail by themselves.
  repeatableRead: {
    share: 0.15,
    producer: (producer) =>
      (producer.isRepeatableRead = producer.writes.every((write) => !('row' in write))),
  },
  isolation: {
    share: 0.4,
    job: (job, random) =>
      (job.isolation = {
        level: random.chance(0.5) ? 'serializable' : 'repeatable read',
        isOption: random.chance(0.5),
      }),
  },
  role: { share: 0.4, job: (job) => (job.setsRole = true) },
  savepoints: {
    share: 0.15,
    producer: ({ writes }, random) =>
      writes.map((write) => 'add' in write && (write.isUndone = random.chance(0.5))),
  },
  actionsWithTx: {
    share: 0.4,
    app: (plan, random) => (plan.actsIn = random.pick(['ours', 'its own'] as const)),
  },
  lists: { app: (plan) => (plan.passesLists = true) },
  eventsFromSql: { share: 0.4, app: (plan) => (plan.publishesInSql = true) },
  dryRuns: { share: 0.4, app: (plan) => (plan.countsFirst = true) },
  watch: { app: (plan) => (plan.watches = true) },

  // Processes
  twoWorkers: { functionShare: 0, app: (plan) => (plan.workers = 2) },
  fewSlots: { app: (plan, random) => (plan.slots = random.between(1, 3)) },
  sharedPool: { share: 0.15, app: (plan) => (plan.sharesPool = true) },

  // Deployments
  coldStart: { share: 0.5, app: (plan) => (plan.isCold = true) },
  appName: { share: 0.5, app: (plan) => (plan.name = 'shop') },
  changedQueues: { share: 0.15, app: ({ changes }) => changes.push('queue') },
  changedSchema: {
    share: 0.1,
    app: ({ changes }, random) => changes.push(random.pick(['schema', 'version'] as const)),
  },
  newField: {
    share: 0.15,
    app: ({ changes }) =>
      changes.some((one) => one === 'schema' || one === 'version') || changes.push('field'),
  },
  changedWait: { share: 0.15, app: ({ changes }) => changes.push('wait') },
  changedCron: { share: 0.1, app: ({ changes }) => changes.push('cron') },
  changedLimits: { app: ({ permits, changes }) => permits && changes.push('limits') },
  // Only a version tells two builds apart if their schemas or queues change behind a helper.
  noVersion: { app: (plan) => (plan.hasNoVersion = plan.changes.every((one) => one === 'steps')) },
  rollingDeploy: {
    share: 0.7,
    app: (plan, random) => plan.changes.length > 0 && disturb(plan, random, { do: 'retire' }),
  },

  // Disturbances
  cancel: {
    share: 0.35,
    job: (job, random, plan) =>
      (getChildren(job).length > 0 || random.chance(0.4)) &&
      disturb(plan, random, { do: 'cancel', job: job.name }),
  },
  byKey: {
    job: ({ name }, random, plan) =>
      getExclusiveKeys(plan, [name]).length > 0 &&
      disturb(plan, random, { do: 'byKey', job: name, unlessStarted: random.chance(0.5) }),
  },
  deletion: {
    functionShare: 0,
    app: (plan) => {
      plan.deletes = true;
      plan.queues.main.deadRetention = '1 day';
    },
  },
  cancelTag: {
    share: 0.15,
    app: (plan, random) => disturb(plan, random, { do: 'cancelTag', tag: TAG }),
    job: (job) => (job.options.tags = [TAG]),
  },
  cancelOn: {
    app: (plan, random) => disturb(plan, random, { do: 'cancelOn', key: 'a' }),
    job: (job, random) => (job.cancelKey = random.pick(['a', 'a', 'b'])),
  },
  retry: {
    share: 0.4,
    app: (plan, random) => {
      plan.retriesDeadJobs = true;
      disturb(plan, random, { do: 'retry' });
    },
  },
  retryTag: {
    share: 0.15,
    app: (plan, random) => {
      plan.retriesDeadJobs = true;
      disturb(plan, random, { do: 'retryTag', tag: TAG });
    },
    job: (job) => (job.options.tags = [TAG]),
  },
  reschedule: {
    share: 0.1,
    job: (job, random, plan) => disturb(plan, random, { do: 'reschedule', job: job.name }),
  },
  schedules: { share: 0.1, app: (plan, random) => disturb(plan, random, { do: 'schedule' }) },
  pause: {
    share: 0.15,
    app: (plan, random) =>
      disturb(plan, random, { do: 'pause', queue: pickQueue(random), ms: random.below(300) }),
  },
  // It only tightens limits for a while, so those of the plan hold throughout.
  configureQueue: {
    app: (plan, random) => {
      const queue = pickQueue(random);
      const { concurrency = null, rateLimit = null } = plan.queues[queue];
      const [during, after] = random.pick<[QueueSettings, QueueSettings]>([
        [{ concurrency: 1 }, { concurrency }],
        [{ keyConcurrency: 1 }, { keyConcurrency: getKeyConcurrency(plan, queue) }],
        [{ rateLimit: { units: 1, per: LONG } }, { rateLimit }],
      ]);
      disturb(plan, random, { do: 'configure', queue, ms: random.below(300), during, after });
    },
  },
  setLimits: {
    share: 0.4,
    app: (plan, random) =>
      plan.permits && disturb(plan, random, { do: 'setLimits', ms: random.below(600) }),
  },
  restart: {
    share: 0.15,
    functionShare: 0,
    app: (plan, random) => disturb(plan, random, { do: 'restart' }),
  },
  kill: {
    share: 0.04,
    functionShare: 0.35,
    app: (plan, random) => {
      shortenLeases(plan);
      disturb(plan, random, { do: 'kill' });
    },
  },
  lostResponses: {
    share: 0,
    functionShare: 0.5,
    app: (plan) => {
      shortenLeases(plan);
      plan.losesResponses = true;
    },
  },
  // A worker hears of other processes only by its polls.
  noPolls: {
    functionShare: 0,
    app: (plan) =>
      (plan.hasNoPolls =
        plan.workers === 1 &&
        !plan.disturbances.some((one) => ['restart', 'kill', 'retire'].includes(one.do))),
  },

  // It comes last, because the job of an event has no options.
  publishList: {
    share: 0.15,
    producer: (producer, _random, plan) => {
      producer.way = 'publishList';
      for (const name of getAdded(producer.writes)) getJob(plan, name).options = {};
    },
  },
} satisfies Record<string, Feature>;

export type FeatureName = keyof typeof FEATURES;
export const FEATURE_NAMES = Object.keys(FEATURES) as FeatureName[];

/** The features of the app with this seed. */
export function drawFeatures(seed: number, isFunctions = false): FeatureName[] {
  return FEATURE_NAMES.filter((name) => {
    const { share = USUAL_SHARE, functionShare = share }: Feature = FEATURES[name];
    return createRandom(seed, 'has', name).chance(isFunctions ? functionShare : share);
  });
}

export function createPlan(seed: number, features: readonly FeatureName[]): Plan {
  const plan = createPlainApp(seed, features);
  for (const name of FEATURE_NAMES.filter((one) => features.includes(one))) {
    const feature: Feature = FEATURES[name];
    feature.app?.(plan, createRandom(seed, name));
    // A copy, because a feature may add jobs.
    for (const job of plan.jobs.slice()) {
      const random = createRandom(seed, name, job.name);
      if (random.chance(0.5)) feature.job?.(job, random, plan);
    }
    for (const [index, producer] of plan.rounds.flat().entries()) {
      const random = createRandom(seed, name, index);
      if (random.chance(0.5)) feature.producer?.(producer, random, plan);
    }
  }
  for (const job of plan.jobs) {
    putSlowCodeIntoStep(job, plan);
    putFanOutIntoStep(job);
  }
  return plan;
}

/** During a wait, such as the loser of `Promise.race`, code outside of steps may take only as long as `suspendGrace`. */
function putSlowCodeIntoStep({ script }: PlannedJob, { maxDuration }: Plan): void {
  let isDuringWait = false;
  for (const action of script) {
    if (action.do === 'copy' && action.stalls && isDuringWait) action.isStep = true;
    // A long-running process notices when slower code goes on, and resumes its job. A frozen function can't.
    if (action.do === 'outlive' && maxDuration !== undefined && isDuringWait) action.isStep = true;
    isDuringWait ||= action.do === 'lookup' || ['race', 'any'].includes(action.race?.with ?? '');
  }
}

/** A job with steps may add jobs without a name only inside a step. */
function putFanOutIntoStep(job: PlannedJob): void {
  const fanOut = findAction(job, 'fanOut');
  const usesSteps = (action: Action): boolean =>
    'isStep' in action
      ? action.isStep
      : !['work', 'log', 'stream', 'fail', 'snooze', 'linger'].includes(action.do);
  if (fanOut) fanOut.isStep = fanOut.way !== 'named' && job.script.some(usesSteps);
}

/** Two rounds of two producers, each with one or two jobs that only work. */
function createPlainApp(seed: number, features: readonly FeatureName[]): Plan {
  const random = createRandom(seed);
  const backoff = { initial: '20 ms', max: '80 ms' } as const;
  const plan: Plan = {
    seed,
    features,
    queues: { main: { backoff }, side: { backoff } },
    jobs: [],
    rounds: [],
    disturbances: [],
    changes: [],
    hooks: [],
    middleware: [],
    limits: { mail: {}, sync: {}, report: {}, bulk: {} },
    workers: 1,
  };
  const createProducer = (): Producer => ({
    way: 'enqueue',
    writes: Array.from({ length: random.between(1, 2) }).flatMap(() => [
      { pauseMs: random.below(40) },
      { add: addJob(plan, `j${plan.jobs.length}`, random.pick([0, 0, 0, 1]), random) },
    ]),
  });
  plan.rounds.push([createProducer(), createProducer()], [createProducer(), createProducer()]);
  return plan;
}

function createRandom(...parts: readonly (string | number)[]): SeededRandom {
  return new SeededRandom(crc32(parts.join(' ')));
}

function addJob(plan: Plan, name: string, level: number, random: SeededRandom): string {
  const type = random.pick(['mail', 'mail', 'mail', 'sync', 'report'] as const);
  const script: Action[] = [{ do: 'work', ms: random.pick([0, 5, 30, 90]) }];
  plan.jobs.push({ name, type, level, options: {}, script });
  return name;
}

function spawn(job: PlannedJob, random: SeededRandom, plan: Plan): void {
  if (job.type === 'bulk') return;
  const children = Array.from({ length: random.between(1, 2) }, (_, index) =>
    addJob(plan, `${job.name}.${index}`, job.level + 1, random),
  );
  insert(job, random, { do: 'spawn', children });
}

/** What a handler does in a transaction: it writes a row that producers write too, and may add a job before or after. */
function createWrites(job: PlannedJob, suffix: string, random: SeededRandom, plan: Plan): Write[] {
  const writes: Write[] = [{ row: random.below(ROWS) }, { pauseMs: random.below(30) }];
  if (random.chance(0.3)) {
    const add = addJob(plan, `${job.name}${suffix}`, random.below(LAST_LEVEL + 1), random);
    writes.splice(random.pick([0, writes.length]), 0, { add });
  }
  return writes;
}

/** Returns whether the job has such a loop. */
function stallCopy(job: PlannedJob): boolean {
  const copy = findAction(job, 'copy');
  return copy !== undefined && (copy.stalls = true);
}

/** For an app that has to wait until a lease ends. */
function shortenLeases({ queues }: Plan): void {
  for (const settings of Object.values(queues)) settings.lease = `${SHORT_LEASE_MS} ms`;
}

/** A child cannot replace another job. */
function isChild({ jobs }: Plan, { name }: PlannedJob): boolean {
  return jobs.some((job) => getChildren(job).includes(name));
}

function insert({ script }: PlannedJob, random: SeededRandom, action: Action): void {
  script.splice(random.below(script.length + 1), 0, action);
}

function insertStep(job: PlannedJob, random: SeededRandom, action: Action): void {
  if (job.type !== 'bulk') insert(job, random, action);
}

/** The sleep after the change gives the other version a chance to take the job over. */
function insertChange(job: PlannedJob, random: SeededRandom, action: Action): void {
  insertStep(job, random, action);
  const at = job.script.indexOf(action);
  if (at >= 0) job.script.splice(at + 1, 0, { do: 'sleep', time: '250 ms' });
}

/** A step or a wait that streams nothing, and that no join needs. So the job says the same, whenever it ends. */
function isQuietStep(action: Action | undefined): boolean {
  if (action?.do === 'step') return action.speaks !== true;
  return ['sleep', 'waitFor', 'askPerson', 'join', 'call', 'transaction', 'add'].includes(
    action?.do ?? '',
  );
}

function runConcurrently(jobs: readonly PlannedJob[], fits: (action: Action) => boolean): void {
  for (const { script } of jobs)
    for (const [index, action] of script.entries())
      if (fits(action) && isQuietStep(script[index - 1])) action.isParallel = true;
}

function say(job: PlannedJob, random: SeededRandom, kind: 'log' | 'stream'): void {
  for (const text of ['A', 'B']) insert(job, random, { do: kind, text });
}

type WithoutMoment<Each> = Each extends unknown ? Omit<Each, 'afterNotes'> : never;

function disturb(plan: Plan, random: SeededRandom, what: WithoutMoment<Disturbance>): void {
  plan.disturbances.push({ ...what, afterNotes: random.between(5, 50) });
}

function pickKey({ level }: PlannedJob, random: SeededRandom): string {
  return `${random.pick(['a', 'a', 'b'])}${level}`;
}

/** The types of a queue share its dedup keys, and a clash between two types is an error. */
function pickDedupKey(job: PlannedJob, random: SeededRandom): string {
  return `${job.type} ${pickKey(job, random)}`;
}

/** Up to three keys, in either order. */
function pickUses(name: 'seats' | 'lines', random: SeededRandom): Use[] {
  const actual = random.chance(0.4) && { actual: random.between(0, BURST + 1) };
  const uses: Use[] = [];
  if (random.chance(0.7)) uses.push({ name, key: 'a', cost: 1 });
  if (random.chance(0.3)) uses.push({ name, key: 'b', cost: 1 });
  if (random.chance(0.5))
    uses.push({ name: 'units', key: 'a', cost: random.between(1, BURST), ...actual });
  return random.chance(0.5) ? uses : uses.toReversed();
}

function pickQueue(random: SeededRandom): Queue {
  return random.pick(['main', 'main', 'side'] as const);
}

function short(random: SeededRandom): Duration {
  return `${random.between(20, 250)} ms`;
}

function shortOrLong(random: SeededRandom): Duration {
  return random.chance(0.4) ? LONG : short(random);
}
