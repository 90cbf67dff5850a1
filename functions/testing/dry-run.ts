/** Replays one stored job in memory, up to its last stored call, and says whether it would stop. */
import type { DispatchDeps } from '../../shared/dispatch/platform.ts';
import type { Middleware } from '../../shared/handlers/context.ts';
import type { Job } from '../../shared/handlers/define-job.ts';
import type { AttemptError } from '../../shared/jobs/attempt-error.ts';
import type { NewJob } from '../../shared/jobs/options.ts';
import { checkPayload, readPayload } from '../../shared/jobs/payload.ts';
import {
  describeResultProblems,
  findResultSchema,
  parseJobResult,
} from '../../shared/jobs/result-schema.ts';
import { LEASE_LOST } from '../../shared/leases/store.ts';
import type { ClaimedJob, LoadedStep, StepStore } from '../../shared/leases/store.ts';
import type { JsonValue } from '../../shared/lib/json.ts';
import { SUSPEND_GRACE_MS } from '../../shared/lib/limits.ts';
import { decode } from '../../shared/lib/values.ts';
import { runAttempt } from './attempt.ts';
import type { TestRun } from './attempt.ts';
import type { DeployProblem } from './deploy-problem.ts';
import { MemoryJobs } from './memory-jobs.ts';
import { createMemoryLimits } from './memory-limits.ts';
import { withParsed } from './memory-steps.ts';
import { MemoryUndos } from './memory-undos.ts';
import { World } from './world.ts';

/** What `leasehold.read_replay` returns. */
export type StoredJob = Pick<
  ClaimedJob,
  'job_id' | 'queue' | 'type' | 'payload' | 'payload_types' | 'schema_version' | 'origin'
> & {
  readonly created_at: string;
  readonly keeps_branch: boolean | null;
  readonly steps: readonly LoadedStep[];
  readonly children: readonly Child[];
};

type App = Pick<DispatchDeps, 'handlers' | 'config' | 'use'>;
type Child = Record<'id' | 'type', string> & Record<'result' | 'result_types', JsonValue>;
type Stop = Pick<DeployProblem, 'code' | 'message' | 'remedy'>;

/** A stored time includes the steps before it, which take none in a replay. */
const MAX_EXPECTED_MS = 2000;

const KEEP_STEPS = 'Keep the old steps for the jobs that are under way, with "schemaVersions".';
const REMEDIES: Readonly<Record<string, string>> = {
  step_not_reached: `Mark the new call with "renamedFrom" or "inserted". ${KEEP_STEPS} If no step has changed, read the query, flag or clock that picks the steps inside a step.`,
  branch_changed: `${KEEP_STEPS} Or deploy, and choose "Retry anyway" once the job has died.`,
  undo_not_reached: KEEP_STEPS,
  step_changed: KEEP_STEPS,
  duplicate_step: 'Give each call its own name.',
  invalid_step: 'Correct the call that the message names.',
  unknown_type:
    'Keep the definition until its jobs have ended. If another deployment runs them, list it without "run".',
  unsupported_schema_version: 'Keep that version in "schemaVersions" until its jobs have ended.',
  invalid_payload: 'Let the schema accept the stored payload, for example with a default.',
  escalated:
    'Do what the message says: let the schema accept the stored result, read the list inside a step, or let "since" name an earlier call.',
  replay_failed:
    'Let the handler accept the stored results. If it only lacks a variable or a service here, provide that.',
};

export async function dryRun(app: App, stored: StoredJob, env: object): Promise<Stop | undefined> {
  const { handlers } = app;
  const { type, schema_version: version } = stored;
  const job = findDefinition(app, type);
  const definition = job && handlers.getQueue(job.queue)?.find(type);
  if (!job || !definition) return toStop('unknown_type', `The code has no handler for "${type}".`);
  if (definition.schemaVersions?.includes(version) === false)
    return toStop('unsupported_schema_version', `The job has schema version ${version}.`);
  const checked = await checkPayload(definition.schema, readPayload(stored));
  if (!checked.ok) {
    const list = checked.problems.map(({ path, message }) => `${path}: ${message}`).join('; ');
    return toStop('invalid_payload', `The payload does not match its schema: ${list}`);
  }
  const held = stored.steps.find(({ undo_type: undo }) => undo && !handlers.definition(undo));
  if (held)
    return toStop(
      'unknown_type',
      `The code lacks "${held.undo_type}", which undoes "${held.name}".`,
    );
  // A limit of the whole job has a row without a name.
  if (stored.steps.every(({ name }) => name === '')) return undefined;
  return (await replay(app, job, stored, env)) ?? (await checkChildren(app, stored));
}

/** The job of a hook belongs to the definition that has the hook. */
export function findDefinition({ handlers }: App, type: string): Job | undefined {
  return handlers.definition(type) ?? handlers.definition(type.replace(/\.on(?:Dead|Cancel)$/, ''));
}

async function replay(
  app: App,
  job: Job,
  stored: StoredJob,
  env: object,
): Promise<Stop | undefined> {
  const { steps: _steps, children: _children, created_at, ...claim } = stored;
  const ended = Promise.withResolvers<void>();
  let stop: Stop | undefined;
  let hasEnded = false;
  const onReport: TestRun['onReport'] = (name, request) => {
    hasEnded = true;
    if ('question' in request) stop = toStop('escalated', String(request.question));
    if (name !== 'fail' && name !== 'decline') return;
    const { code, message } = Reflect.get(request, 'error') as AttemptError;
    stop = toStop(Object.hasOwn(REMEDIES, code) ? code : 'replay_failed', message);
  };
  const graceMs = app.config.suspendGraceMs ?? SUSPEND_GRACE_MS;
  const added = { ...claim, id: claim.job_id, headers: {} } as NewJob;
  const given = {
    env,
    use: app.use as readonly Middleware[],
    queues: {},
    timeLimit: '30 s',
  } as const;
  // The kit rethrows what has ended the attempt, which `onReport` has seen.
  await runAttempt(job, added, given, {
    jobs: new MemoryJobs(new World(), []),
    undos: new MemoryUndos(),
    steps: createDrySteps(stored, graceMs),
    claim: { ...claim, created_at: new Date(created_at), has_steps: true },
    crash: ended.promise,
    onDryFinish: () => {
      hasEnded = true;
      ended.resolve();
    },
    onReport,
  }).catch((error: unknown) => {
    if (!hasEnded) throw error;
  });
  return stop;
}

/** A store that has the job's rows, in which no wait ever ends. */
function createDrySteps({ steps, keeps_branch }: StoredJob, graceMs: number): StepStore {
  const rows = steps.map((step) => ({
    ...step,
    reached_ms: Math.min(step.reached_ms ?? 0, MAX_EXPECTED_MS),
    guard_ms: keeps_branch ? MAX_EXPECTED_MS : null,
  }));
  const ignore = (): void => undefined;
  return {
    ...createMemoryLimits(),
    isDryRun: true,
    load: async () => rows,
    write: async () => LEASE_LOST,
    wait: async (_lease, { suspend }) => [
      suspend ? { outcome: 'suspended', run_at: null } : { outcome: 'open', due_ms: null },
    ],
    saveParsed: async (_lease, { name, parsed }) => {
      const at = rows.findIndex((row) => row.name === name);
      const join = withParsed(rows[at] as LoadedStep, parsed);
      return [Object.assign(rows[at] as LoadedStep, join)];
    },
    lateCode: { graceMs, keepAlive: ignore, resume: ignore, recordStall: async () => undefined },
  };
}

/** The parent parses these results when its join ends. */
async function checkChildren({ handlers }: App, { children }: StoredJob) {
  for (const { id, type, result, result_types } of children) {
    const schema = findResultSchema(handlers.jobs, type);
    const parsed = schema && (await parseJobResult(schema, decode(result, result_types)));
    if (parsed?.ok === false)
      return toStop(
        'escalated',
        `The child ${id} has succeeded. ${describeResultProblems(parsed.problems)}`,
      );
  }
  return undefined;
}

function toStop(code: string, message: string): Stop {
  return { code, message, remedy: REMEDIES[code] as string };
}
