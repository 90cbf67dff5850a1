import { defineJob } from '../../../../functions/package/index.ts';
import { applyDeclared, collectDeclarations } from '../../../../shared/dispatch/declarations.ts';
import type { Sql } from '../../../../shared/lib/ports.ts';
import type { QueueOptions } from '../../../../shared/queues/settings.ts';

export type DeclaredSchedule = Record<'name' | 'cron' | 'timeZone' | 'queue' | 'type', string>;

export interface Declarations {
  readonly app?: string;
  readonly schedules: readonly DeclaredSchedule[];
  readonly queues: Readonly<Record<string, QueueOptions>>;
}

/** Does what an app with one job for each of these cron lines does at its start. */
export async function declare(
  sql: Sql,
  { app, schedules, queues }: Declarations,
  caller?: { seconds: number },
) {
  const jobs = schedules.map(({ type, queue, cron: pattern, ...rest }) =>
    defineJob({ type, queue, cron: { pattern, ...rest }, run: () => undefined }),
  );
  const declarations = collectDeclarations({ ...(app && { name: app }), jobs, queues });
  const { done } = await applyDeclared(sql, declarations, caller);
  return { changed: done?.changed ?? false, notApplied: done?.not_applied ?? [] };
}
