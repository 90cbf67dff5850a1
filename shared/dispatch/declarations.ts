/**
 * *Declarations* are the job types, schedules and queue settings defined in an app's code. Each process sends them to the
 * database before its first claim, and periodically after that.
 * During a deploy, old and new code run side by side, so the SQL function `resolve_declarations` merges their declarations. It
 * also rejects an app that declares another app's job type. The process only remembers whether its declarations were accepted.
 */
import { callRow, callValue } from '../database/call-sql.ts';
import { classifyError, SETTINGS_GONE } from '../database/errors.ts';
import { listEvents } from '../jobs/define-event.ts';
import { errorFields, getErrorCode } from '../lib/errors.ts';
import { hashCode } from '../lib/hash.ts';
import { steady } from '../lib/steady-clock.ts';
import type { QueueSettings } from '../queues/settings.ts';
import { collectDeclarations } from './collect-declarations.ts';
import type { App } from './collect-declarations.ts';
import type { DeclareDeps, Declared, Declarer } from './platform.ts';

/**
 * Each running version of the app's code checks in with the database periodically. If a check-in is overdue by this long, we
 * assume that the version has stopped.
 */
export const GONE_AFTER_SECONDS = 120;
/**
 * A serverless function can't report that it has stopped. So we expect it to check in with the database every minute, and treat
 * its code as deployed until a check-in is overdue by `GONE_AFTER_SECONDS`.
 */
const FUNCTION_SECONDS = 60 + GONE_AFTER_SECONDS;
/** Delay between batches when moving jobs to another queue. */
const NEXT_MOVE_MS = 1000;
/** How long a relay relies on owning the outbox, and how soon an app that doesn't own it asks again. */
const OUTBOX_MS = { owned: 60_000, refused: 30_000 };

/**
 * Tells the database which job types have an `onCancel` hook, without storing the app's other declarations. This way, a script
 * that just enqueues a job doesn't change any schedules or limits.
 */
const APPLY_ON_CANCEL = `select from leasehold.apply_declarations(null, '{}',
  case when $2::text is null or leasehold.check_environment($2::text) is null then $1::jsonb else '{}' end)`;

type Warning = [event: string, fields: Record<string, string | number>];
/** A job type whose queue has changed since an earlier version of the code. */
type Move = Readonly<Record<'type' | 'from' | 'to', string>>;

/** @throws {LeaseholdError} `config_invalid` if a schedule or limit is invalid. The message says which one */
export function createDeclared(app: App): Declared {
  const declarations = collectDeclarations(app);
  const { queues, types, details } = declarations;
  let state: 'unreported' | 'accepted' | 'refused' = 'unreported';
  let onCancel = pickSettings(queues, /^on_cancel:/);
  /** Warnings that this process has already logged. The database may return the same warning repeatedly. */
  const logged = new Set<string>();

  let isOutboxRefused = false;
  let ownsOutboxUntil = 0;

  const logOnce = ({ log }: DeclareDeps, warnings: unknown): void => {
    for (const warning of (warnings ?? []) as Warning[]) {
      const text = JSON.stringify(warning);
      if (!logged.has(text)) log.warn(...warning);
      logged.add(text);
    }
  };
  const takeOutbox = async (deps: DeclareDeps): Promise<boolean> => {
    const { sql, environment } = deps;
    const warnings = await callValue(sql, 'take_outbox', { app: declarations.app, environment });
    logOnce(deps, warnings);
    isOutboxRefused = warnings !== null;
    return !isOutboxRefused;
  };
  const hasSettings = (queue: string): boolean => Object.hasOwn(queues, queue);

  const report = async (
    deps: DeclareDeps,
    { process = '', seconds = FUNCTION_SECONDS, replaces }: Declarer = {},
    if_new = false,
  ) => {
    const { sql, environment, build } = deps;
    // With `check_stored`, the database recreates any declared queues and schedules that are missing. We stop asking for that
    // once the database has accepted our declarations, so that a manually deleted schedule stays deleted until the process
    // restarts.
    const caller = {
      process,
      seconds,
      environment,
      build,
      replaces,
      if_new,
      check_stored: state !== 'accepted',
      details: { ...details, is_dev: deps.devToken !== undefined },
    };
    const row = await callRow(sql, 'resolve_declarations', { ...declarations, ...caller });
    state = seconds === null ? 'unreported' : row.is_refused ? 'refused' : 'accepted';
    logOnce(deps, row.warnings);
    const hasMoved = await moveJobs(deps, (row.moves ?? []) as Move[]);
    return hasMoved ? { ...row, recheck_ms: NEXT_MOVE_MS } : row;
  };

  return {
    hash: hashCode(declarations),
    events: listEvents(app.jobs, app.events),
    hasSettings,
    isPull: (queue) => (queues[queue] as QueueSettings | undefined)?.delivery === 'pull',
    // An app that declares another app's job type is barred from running jobs. Built-in jobs are exempt, because no app owns
    // them, and one of them delivers the alert about the conflict.
    isRefused: (queue) => state === 'refused' && !queue.startsWith('leasehold.'),
    getApp: ({ type = '', queue, unique_key }) => {
      if (!unique_key) return undefined;
      if (types[type] === queue) return app.name ?? '';
      // Unique keys are scoped to an app, and this app has no handler for the job type. If the app lists the type in `jobs` just
      // to enqueue it, scope the key to this app anyway. But if the app has no name, return undefined, because the key may belong
      // to another service.
      return details.only_added[type] === queue ? app.name : undefined;
    },
    forJobs: new Map(
      pickSettings(queues, /^(?:max_(?:attempts|errors|crashes)|retry_for_seconds)$/),
    ),
    isOutboxRefused: () => isOutboxRefused,
    ownsOutbox: async (deps) => {
      const now = steady(deps.clock).now();
      if (now < ownsOutboxUntil && !isOutboxRefused) return true;
      const isOwned = await takeOutbox(deps);
      if (isOwned) ownsOutboxUntil = now + OUTBOX_MS.owned;
      return isOwned;
    },
    apply: async (deps, declarer) => {
      const { recheck_ms: recheckMs } = await report(deps, declarer);
      // Ask even if there are no events, so that a conflict is reported before the first event goes to the other app's target.
      if (!deps.publisher || declarer?.seconds === null || (await takeOutbox(deps)))
        return recheckMs;
      return Math.min(recheckMs ?? Infinity, OUTBOX_MS.refused);
    },
    guardClaim: async (deps, { queue, declarer, wake }, claim) => {
      const reportAndClaim = async () => {
        try {
          const row = state === 'accepted' ? undefined : await report(deps, declarer, true);
          // Wake the dispatcher, because changed settings may unblock ordering keys, and new schedules need their first run time.
          if (row?.changed || row?.recheck_ms) wake();
        } catch (error) {
          // We failed to store the app's declarations. Log the error and claim anyway, except in two cases:
          // - The app declares settings for this queue, so its jobs could run without their limits.
          // - The database belongs to another environment. The caller logs that error at most once a minute.
          if (hasSettings(queue) || getErrorCode(error) === 'environment_mismatch') throw error;
          logFailure(deps, error);
        }
        return await claim(state === 'accepted' ? Object.keys(queues[queue] ?? {})[0] : undefined);
      };
      return await reportAndClaim().catch((error: unknown) => {
        if (classifyError(error).sqlState !== SETTINGS_GONE) throw error;
        state = 'unreported';
        return reportAndClaim();
      });
    },
    applyOnCancel: async (deps) => {
      if (state !== 'unreported' || onCancel.length === 0) return;
      const keys = JSON.stringify(Object.fromEntries(onCancel));
      await deps.sql
        .query(APPLY_ON_CANCEL, [keys, deps.environment ?? null])
        .catch((error: unknown) => {
          // If the database is down, throw now. This query has already used up its retries, and the caller's next statement would
          // only wait through the same retries again.
          if (getErrorCode(error) === 'database_unavailable') throw error;
          logFailure(deps, error);
        });
      onCancel = [];
    },
  };
}

/** Returns each queue's settings whose names match `pattern`, excluding those set to false. */
function pickSettings(queues: Readonly<Record<string, object>>, pattern: RegExp) {
  return Object.entries(queues).flatMap(([queue, settings]) => {
    const found = Object.entries(settings).filter(
      ([key, value]) => value !== false && pattern.test(key),
    );
    return found.length > 0 ? [[queue, Object.fromEntries(found)] as const] : [];
  });
}

/** Moves a batch of unfinished jobs to their type's new queue. Returns true if any jobs moved, in which case there may be more. */
async function moveJobs({ sql, log }: DeclareDeps, moves: readonly Move[]): Promise<boolean> {
  let hasMoved = false;
  for (const move of moves) {
    try {
      const jobs = await callValue(sql, 'move_jobs', move);
      if (jobs === 0) continue;
      log.info('jobs_moved', { ...move, jobs });
      hasMoved = true;
    } catch (error) {
      log.warn('jobs_not_moved', { ...move, ...errorFields(error) });
    }
  }
  return hasMoved;
}

function logFailure({ log }: DeclareDeps, error: unknown): void {
  log.error('maintenance_failed', { part: 'declarations', ...errorFields(error) });
}
