import { defineJob } from '../../../../functions/package/index.ts';
import { callRow } from '../../../../shared/database/call-sql.ts';
import { collectDeclarations } from '../../../../shared/dispatch/collect-declarations.ts';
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
  const row = await callRow(sql, 'resolve_declarations', {
    ...declarations,
    process: crypto.randomUUID(),
    seconds: 0,
    ...caller,
  });
  const warnings = (row.warnings ?? []) as [string, { schedule?: string }][];
  return {
    changed: row.changed,
    notApplied: warnings.flatMap(([, { schedule }]) => schedule ?? []),
  };
}
