/**
 * *Declarations* are the job types, schedules and queue settings in an app's code. A process reports them before its first claim,
 * and at each tick. The database decides the rest (`resolve_declarations`): it merges the versions that run during a deploy, and
 * refuses an app if another one owns one of its types. The process only remembers whether it was accepted.
 */
import { callRow, callValue } from '../database/call-sql.ts';
import { errorFields, getErrorCode } from '../lib/errors.ts';
import { hashCode } from '../lib/hash.ts';
import { collectDeclarations } from './collect-declarations.ts';
import type { App } from './collect-declarations.ts';
import type { DeclareDeps, Declared, Declarer } from './platform.ts';

/** A version of the code counts as gone when its next tick is this late. */
export const GONE_AFTER_SECONDS = 120;
/** A serverless function cannot report its end, so it counts as running until its tick, expected every minute, is overdue. */
const FUNCTION: Declarer = { seconds: 60 + GONE_AFTER_SECONDS };
/** The pause between two pages of jobs that move to another queue. */
const NEXT_MOVE_MS = 1000;
/** What `leasehold.claim_as_app` says after a reset of the database. */
const SETTINGS_GONE = 'the settings of this queue are gone';

/** Stores only the `onCancel` flags, and records no code version, so that a script that adds a job changes no schedule or limit. */
const APPLY_ON_CANCEL = `select from leasehold.apply_declarations(null, '{}',
  case when $2::text is null or leasehold.check_environment($2::text) is null then $1::jsonb else '{}' end)`;

type Warning = [event: string, fields: Record<string, string | number>];
/** A type that had another queue in an earlier version of the code. */
type Move = Readonly<Record<'type' | 'from' | 'to', string>>;

/** @throws {LeaseholdError} `config_invalid` naming the schedule or limit that is wrong */
export function createDeclared(app: App): Declared {
  const declarations = collectDeclarations(app);
  const { queues, types, details } = declarations;
  let state: 'unreported' | 'accepted' | 'refused' = 'unreported';
  let onCancel = pickSettings(queues, /^on_cancel:/);
  /** The database may return a warning again, but a process logs it once. */
  const logged = new Set<string>();

  const hasSettings = (queue: string): boolean => Object.hasOwn(queues, queue);

  const report = async (
    deps: DeclareDeps,
    { process = '', seconds = 0 } = FUNCTION,
    if_new = false,
  ) => {
    const { sql, log, environment, build } = deps;
    // Later ticks don't check, so that a schedule that a person has deleted stays deleted until the next start.
    const caller = {
      process,
      seconds,
      environment,
      build,
      if_new,
      check_stored: state !== 'accepted',
    };
    const row = await callRow(sql, 'resolve_declarations', { ...declarations, ...caller });
    state = seconds === null ? 'unreported' : row.is_refused ? 'refused' : 'accepted';
    for (const warning of (row.warnings ?? []) as Warning[]) {
      const text = JSON.stringify(warning);
      if (!logged.has(text)) log.warn(...warning);
      logged.add(text);
    }
    const hasMoved = await moveJobs(deps, (row.moves ?? []) as Move[]);
    return hasMoved ? { ...row, recheck_ms: NEXT_MOVE_MS } : row;
  };

  return {
    hash: hashCode(declarations),
    hasSettings,
    // Built-in jobs have no owner, and the alert about a refusal is one of them.
    isRefused: (queue) => state === 'refused' && !queue.startsWith('leasehold.'),
    getApp: ({ type = '', queue, unique_key }) => {
      if (!unique_key) return undefined;
      if (types[type] === queue) return app.name ?? '';
      // An app with neither a handler nor a name may be adding jobs for another service, which has its own keys.
      return details.only_added[type] === queue ? app.name : undefined;
    },
    forJobs: new Map(
      pickSettings(queues, /^(?:max_(?:attempts|errors|crashes)|retry_for_seconds)$/),
    ),
    apply: async (deps, declarer) => (await report(deps, declarer)).recheck_ms,
    guardClaim: async (deps, { queue, declarer, wake }, claim) => {
      const reportAndClaim = async () => {
        try {
          const row = state === 'accepted' ? undefined : await report(deps, declarer, true);
          // Changed settings may unblock ordering keys, and new schedules need their first run time. The dispatcher does both.
          if (row?.changed || row?.recheck_ms) wake();
        } catch (error) {
          // A queue must not run without its limits. The caller logs a wrong environment, and only once a minute.
          if (hasSettings(queue) || getErrorCode(error) === 'environment_mismatch') throw error;
          logFailure(deps, error);
        }
        return await claim(state === 'accepted' ? Object.keys(queues[queue] ?? {})[0] : undefined);
      };
      return await reportAndClaim().catch((error: unknown) => {
        if (!String(error).includes(SETTINGS_GONE)) throw error;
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
          // In an outage, fail now. Otherwise the caller's own statement would go through the same retries again.
          if (getErrorCode(error) === 'database_unavailable') throw error;
          logFailure(deps, error);
        });
      onCancel = [];
    },
  };
}

/** Returns the settings that match and are set, by queue. */
function pickSettings(queues: Readonly<Record<string, object>>, pattern: RegExp) {
  return Object.entries(queues).flatMap(([queue, settings]) => {
    const found = Object.entries(settings).filter(
      ([key, value]) => value !== false && pattern.test(key),
    );
    return found.length > 0 ? [[queue, Object.fromEntries(found)] as const] : [];
  });
}

/** Lets unfinished jobs follow their type to its new queue. Returns whether any have moved: then more may be left. */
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
