/** Faults that the proof must find. They show that a change to the proof hasn't made it blind. */
import type { Fault } from '../simulation/routine-faults.ts';

interface Planted {
  readonly name: string;
  /** The scene and the calls that show it. */
  readonly scene: string;
  readonly calls: readonly string[];
  readonly faults: readonly Fault[];
}

export const PLANTED: readonly Planted[] = [
  {
    name: 'claim_events reads its events after it has checked them',
    scene: 'outbox_held',
    calls: ['append', 'relay'],
    faults: [
      {
        routine: 'next_publishable_events',
        from: 'return v_ids[1:p_count];',
        to: `return array(select p.event_id from leasehold.outbox_pending p
          where p.shard = s.shard and p.lane = leasehold.lane('publishable') and p.position >= s.watermark order by p.position limit p_count);`,
      },
    ],
  },
  {
    name: 'an ordering key is not locked',
    scene: 'key_last',
    calls: ['add', 'complete'],
    faults: [
      {
        routine: 'lock_ordering_key',
        from: 'if pg_try_advisory_xact_lock(leasehold.ordering_lock_id(p_queue, p_key))',
        to: 'if true',
      },
    ],
  },
  {
    name: "a queue's limit is not locked",
    scene: 'queue_limit',
    calls: ['claim'],
    faults: [{ routine: 'starts_left', from: 'perform pg_advisory_xact_lock', to: 'perform abs' }],
  },
  {
    name: 'a shared limit is not locked',
    scene: 'limit_free',
    calls: ['acquire_a', 'acquire_b'],
    faults: [
      { routine: 'acquire_limits', from: 'perform leasehold.lock_limits(v_key_ids);', to: '' },
    ],
  },
  {
    name: 'a signal does not lock its job',
    scene: 'signal',
    calls: ['wait', 'signal'],
    faults: [
      {
        routine: 'signal',
        from: 'where s.job_id = p_job_id for no key update',
        to: 'where s.job_id = p_job_id',
      },
    ],
  },
  {
    name: 'an event is announced without the lock of its topic',
    scene: 'event_new',
    calls: ['wait', 'publish_woken'],
    faults: [
      {
        routine: 'announce_events',
        from: 'continue when not pg_try_advisory_xact_lock(leasehold.topic_lock(e.topic));',
        to: '',
      },
    ],
  },
  {
    name: 'a dedup key is not locked',
    scene: 'dedup_running',
    calls: ['replace', 'replace_too'],
    faults: [
      { routine: 'add_jobs', from: 'perform leasehold.lock_keys(v_needs.key_locks);', to: '' },
    ],
  },
  {
    name: 'a cancel does not lock a descendant',
    scene: 'tree',
    calls: ['spawn', 'cancel', 'cancel_woken', 'claim'],
    faults: [
      {
        routine: 'cancel_page',
        from: 'where s.job_id = c.job_id for update skip locked',
        to: 'where s.job_id = c.job_id',
      },
    ],
  },
  {
    name: 'a poll does not look again for commits since its snapshot',
    scene: 'idle',
    calls: ['poll', 'add'],
    faults: [
      {
        routine: 'wait_for_commits',
        from: 'leasehold.log_snapshot()::text = p_seen::text',
        to: 'true',
      },
    ],
  },
  {
    name: 'a job is deleted without its lock',
    scene: 'unique',
    calls: ['spawn', 'delete'],
    faults: [
      { routine: 'delete_plain_jobs', from: 'order by j.id for update;', to: 'order by j.id;' },
      {
        routine: 'lock_to_delete',
        from: 'j.id = job_ids[i] for update;',
        to: 'j.id = job_ids[i];',
      },
    ],
  },
];
