/** The event target for apps whose events are read from the write-ahead log by another program, such as Debezium. */
import { callRow } from '../../shared/database/call-sql.ts';
import { parseArguments, textSetting } from '../../shared/lib/settings.ts';
import type { Extension } from '../app/extension.ts';

export interface ChangeDataCaptureOptions {
  /** The name of the replication slot that your reader uses, such as Debezium's `slot.name`. */
  readonly slot: string;
}

/**
 * Use this if another program reads your events from the database's write-ahead log. This extension doesn't send anything. It
 * marks events as published once the slot's reader has confirmed them, so that old events get cleaned up. While the slot is
 * missing or lost, events wait without using attempts, and the problem `stuck_relay` is critical.
 *
 * The reader needs a heartbeat, and must send a snapshot of the table when it starts. docs/guides/brokers.md has the
 * settings.
 *
 * @throws {LeaseholdError} `config_invalid` if `slot` is invalid
 * @example leasehold({ jobs, use: [changeDataCapture({ slot: 'leasehold_outbox' })] });
 */
export function changeDataCapture(options: ChangeDataCaptureOptions): Extension {
  const { slot } = parseArguments('changeDataCapture', options, {
    slot: textSetting(
      /^[a-z0-9_]{1,63}$/,
      'must be the name of a replication slot: 1 to 63 lowercase letters, digits and underscores',
    ),
  });
  return {
    relayPass: async ({ sql, log, environment }) => {
      const args = { slot, environment };
      const { published, waiting } = await callRow(sql, 'confirm_captured_events', args);
      const report = { batches: 1, published: published ?? 0, failed: 0, quarantined: 0 };
      if (report.published > 0) log.info('relayed', report);
      // Any ending but `empty` makes the dispatcher ask the database when to look again.
      return { ...report, ended: waiting ? 'time_up' : 'empty' };
    },
    // Only an app with a publisher launches relays. The pass above never calls it.
    createPublisher: () => ({
      publish: () => Promise.reject(new Error('Change data capture sends no events.')),
    }),
  };
}
