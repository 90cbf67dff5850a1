-- A refusal is a RetryAfter with a time, thrown by a job or a step under a shared limit. The provider
-- has only said that we came too early, so the work waits for that time instead of its backoff, and
-- uses no attempt. The worker marks such an error with "is_refusal". A 429 with a time from a
-- customer's endpoint is a refusal too, even without a limit.

-- leasehold.refusal_delay: returns how long work waits after a refusal, or null if this one counts
-- as a failure. It does so after 20, so that a provider that refuses forever ends in a dead job.
-- Internal.
--   p_earlier  the work's earlier refusals. This count resets whenever its attempts do
create or replace function leasehold.refusal_delay(q leasehold.queues, p_earlier int, p_retry_after_ms bigint) returns interval
language sql
as $$
  select interval '1 millisecond' * least(greatest(p_retry_after_ms, 1000), leasehold.longest_pause_ms(q.backoff_max_ms))
    -- A limit only spreads out the work of one key. Without jitter, many keys that were refused
    -- together would return together each time.
    + interval '1 second' * random() * least(2 ^ coalesce(p_earlier, 0), 60)
  where coalesce(p_earlier, 0) < 20
$$;
