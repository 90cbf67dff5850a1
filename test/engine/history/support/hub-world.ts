import { callValue } from '../../../../shared/database/call-sql.ts';
import { FeedHub, readChanges } from '../../../../shared/history/feed.ts';
import type { FeedHubOptions } from '../../../../shared/history/feed.ts';
import type { ViewerRequest } from '../../../../shared/history/log.ts';
import type { JsonObject } from '../../../../shared/lib/json.ts';
import type { Sql } from '../../../../shared/lib/ports.ts';
import { webClock, webTimer } from '../../../../shared/lib/web-ports.ts';
import { createTestDatabase } from '../../../support/database.ts';
import type { OwnDatabase } from '../../../support/database.ts';
import { createHttpSql } from '../../../support/http-sql.ts';
import type { HttpSql } from '../../../support/http-sql.ts';
import { waitForStableLog } from '../../../support/stable-log.ts';
import { RecordingLog } from '../../../support/recording-log.ts';
import { view } from './viewer.ts';
import type { TestViewer } from './viewer.ts';

/** A feed on a real database, with the driver and the endpoint of production. */
export interface HubWorld {
  readonly database: OwnDatabase;
  readonly http: HttpSql;
  readonly sql: Sql;
  readonly log: RecordingLog;
  hub(options?: Partial<FeedHubOptions>): TestHub;
  /** Waits until every committed event has its cursor. Another test may have a transaction open in the server. */
  settled(): Promise<void>;
  close(): Promise<void>;
}

export interface TestHub {
  readonly hub: FeedHub;
  /** Number of reads of the log and of the overview so far. */
  readonly reads: { changes: number; overviews: number };
  watch(request?: ViewerRequest): Promise<TestViewer>;
}

export async function createHubWorld(): Promise<HubWorld> {
  const database = await createTestDatabase();
  const http = await createHttpSql(database);
  const log = new RecordingLog();
  const { sql } = http;
  return {
    database,
    http,
    sql,
    log,
    hub: (options = {}) => {
      const reads = { changes: 0, overviews: 0 };
      const hub = new FeedHub({
        clock: webClock,
        timer: webTimer,
        random: { next: () => 0.5 },
        log,
        read: async (place) => {
          reads.changes += 1;
          return await readChanges(sql, place);
        },
        overview: async () => {
          reads.overviews += 1;
          return (await callValue(sql, 'overview', {})) as JsonObject;
        },
        ...options,
      });
      return {
        hub,
        reads,
        watch: async (request = {}) => {
          const viewer = view(await hub.open(request), { lastEventId: request.cursor });
          await viewer.until(({ messages }) => messages.length > 0);
          return viewer;
        },
      };
    },
    settled: async () => await waitForStableLog(sql),
    close: async () => {
      await http.close();
      await database.drop();
    },
  };
}
