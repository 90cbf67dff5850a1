/** The limits that several files, the docs or the tests share. A limit with one user stands in that file. Each name ends with its unit. */

export const MAX_QUEUE_NAME_CHARS = 128;
export const MAX_TYPE_NAME_CHARS = 128;
export const MAX_OWNER_CHARS = 200;
export const MAX_PROGRESS_CHARS = 200;
/** Size of the object in a job's progress, as JSON text. Every watcher gets it with each update. */
export const MAX_PROGRESS_BYTES = 4 * 1024;
/** What a job keeps of its logs and of its streams, in bytes. */
export const MAX_LOG_BYTES = 1024 * 1024;
export const MAX_STREAM_BYTES = 4 * 1024 * 1024;
export const MAX_CHUNKS_PER_CALL = 500;

/** Size of a request body before parsing, for callers with a valid token. */
export const MAX_BODY_BYTES = 4 * 1024 * 1024;
/** Size of a body that is read before the caller is verified: a poke, or the sign-in form with a token. */
export const MAX_OPEN_BODY_BYTES = 16 * 1024;
/** Time for the whole body to arrive. The shorter limit applies until the caller is verified. */
export const BODY_TIMEOUT_MS = 60_000;
export const OPEN_BODY_TIMEOUT_MS = 10_000;
/** Size of the payload of a job, an event or a signal as compact JSON text. `leasehold.json_problem` counts the same way. */
export const MAX_PAYLOAD_BYTES = 1024 * 1024;
/** Size of a job's result as JSON text. */
export const MAX_RESULT_BYTES = 256 * 1024;
/** Size of an attempt's stored error as JSON text. */
export const MAX_ERROR_BYTES = 8 * 1024;
export const MAX_ERROR_MESSAGE_CHARS = 2000;
export const MAX_JSON_DEPTH = 64;
/** Levels of a payload or a result. The others are for the message around it. */
export const MAX_PAYLOAD_DEPTH = 60;
/** Keys and values per body: more than the largest payload can have. Parsing one key takes as long as parsing ten numbers. */
export const MAX_JSON_KEYS = 250_000;
export const MAX_JSON_VALUES = 600_000;
/** Jobs per request to the API. The response to more would be too large for some hosts. */
export const MAX_BATCH_JOBS = 10_000;
/** Jobs or events that code adds in one statement, and their size as JSON text. */
export const MAX_COMMIT_JOBS = 100_000;
export const MAX_COMMIT_BYTES = 32 * 1024 * 1024;

export const MAX_ATTEMPTS = 100;
/** Longest delay of a job: ten years, as for a sleep. */
export const MAX_DELAY_SECONDS = 3660 * 24 * 60 * 60;

export const MIN_LEASE_SECONDS = 1;
export const MAX_LEASE_SECONDS = 60 * 60;
export const MAX_RUN_SECONDS = 24 * 60 * 60;

export const DEFAULT_PAGE_SIZE = 50;
export const MAX_PAGE_SIZE = 200;

/** Workers that the dispatcher keeps running at the same time. */
export const DEFAULT_MAX_CONCURRENCY = 100;
export const MAX_CONCURRENCY = 10_000;
/** Workers that producers start themselves: per commit, and at the same time per process. */
export const MAX_POKES_PER_COMMIT = 5;
export const MAX_POKED_WORKERS = 50;
/** Jobs that one invocation runs one after another. */
export const MAX_JOBS_PER_INVOCATION = 100;
/** Signed messages are rejected if their time differs from ours by more than this, as in Standard Webhooks. */
export const SIGNATURE_TOLERANCE_SECONDS = 5 * 60;

export const MIN_AUTH_SECRET_BYTES = 32;

/** Validation errors per response. */
export const MAX_FIELD_PROBLEMS = 20;

/** Size of the headers that are stored with a job, such as its trace context, as JSON text. */
export const MAX_JOB_HEADERS_BYTES = 8 * 1024;

export const MAX_SCHEMA_VERSION = 1_000_000;

/** A worker stops this long before its lease ends, or a tenth of the lease if that is shorter. */
export const LEASE_MARGIN_MS = 1000;
/** Pause before a heartbeat or report is repeated because it got no response. */
export const REPORT_RETRY_MS = 1000;
/** The most time that an aborted handler gets to clean up. Then its attempt is reported without waiting for it. */
export const ABORT_GRACE_MS = 500;
/** How long an attempt waits for middleware after `next`, and for `onError`. */
export const MIDDLEWARE_GRACE_MS = 5000;
/** A handler that ignores its signal keeps its slot for this long. Then the log has `handler_abandoned`. */
export const HANDLER_GRACE_MS = 30_000;
/** Time reserved at the end of an invocation for reporting the result. */
export const REPORT_MARGIN_MS = 2000;

/** Queues named in one wake-up. The dispatcher finds the others in the database. */
export const MAX_WAKE_QUEUES = 32;
/** Shortest pause between two messages from one isolate to the wake-up timer. Each carries the earliest due time. */
export const WAKE_BATCH_MS = 50;
/** Time-out for telling the wake-up timer about a due time. After that, the regular check of the database finds the job. */
export const WAKE_TIMEOUT_MS = 10_000;
/** An alarm that is later than this is considered lost. Platforms may be a minute late when they move an object. */
export const WAKE_STUCK_MS = 90_000;
/** Shortest pause between two firings of a timer. */
export const TIMER_GAP_MS = 50;
/** A tick of the wake-up timer counts as failed after this time. Alarms on Workers may run for 15 minutes. */
export const MAX_TICK_MS = 5 * 60 * 1000;
/** Pause after a failed tick. It grows with each further failure. */
export const FAILED_TICK_MS = 2000;
/** The dispatcher tries again after at most this time, whatever has failed. With a timer that is 70 s late, that is two minutes. */
export const MAX_RETRY_MS = 40_000;
export const MAX_SAFETY_SWEEP_MINUTES = 7 * 24 * 60;
/** The shortest pause between two polls while work is due. The pause grows while nothing happens. */
export const MIN_POLL_MS = 100;

/** Length of ordering keys, dedup keys and effect keys. */
export const MAX_KEY_CHARS = 200;
export const MAX_TAGS = 20;
export const MAX_TAG_CHARS = 100;
export const MAX_IDEMPOTENCY_KEY_CHARS = 255;

/** Longest wait of a long poll. */
export const MAX_WAIT_SECONDS = 20;
/** Waiting requests per isolate, per caller and in total. Any further request gets its response at once. */
export const MAX_WAITS_PER_ACTOR = 50;
export const MAX_WAITS = 200;

export const MAX_CLAIM_BATCH = 100;
/** Queues per claim. Each empty queue costs one more round trip. */
export const MAX_CLAIM_QUEUES = 10;
export const MAX_WEIGHT = 100;
export const MIN_SECONDS_PER_JOB = 0.001;
export const MAX_SECONDS_PER_JOB = 60 * 60;
export const MAX_ERROR_CODE_CHARS = 100;
/** A code, and 9 characters for its step. */
export const MAX_FINGERPRINT_CHARS = 109;
/** Length of the worker's explanation why a result was not stored. */
export const MAX_RESULT_PROBLEM_CHARS = 200;
/** Longest `Retry-After` of another service that is respected. Beyond an hour, the queue's longest backoff limits it too. */
export const MAX_RETRY_AFTER_SECONDS = 30 * 24 * 60 * 60;

export const MAX_REASON_CHARS = 1000;
/** Length of people's notes, and of questions to people. */
export const MAX_NOTE_CHARS = 4000;
/** Longest lease of a person. The default is 15 minutes. */
export const MAX_PERSON_LEASE_SECONDS = 24 * 60 * 60;
/** Dead jobs that one call can retry or cancel. */
export const MAX_RESOLVED_JOBS = 1000;
/** Dead jobs that one filter may match. Each call resolves `MAX_RESOLVED_JOBS` of them. */
export const MAX_MATCHING_JOBS = 100_000;

export const MAX_RETRIES_PER_SECOND = 1000;
/** The limits of steps that a worker checks before a step begins. `leasehold.step_limit` has them too. */
export const MAX_STEPS = 1000;
export const MAX_STEP_NAME_CHARS = 500;
/** The default of `suspendGrace`, and that on hosts that bill the time for which an invocation waits. */
export const SUSPEND_GRACE_MS = 3000;
export const BILLED_SUSPEND_GRACE_MS = 1000;
/** Size of the result that a person gives a step, as JSON text. */
export const MAX_STEP_INPUT_BYTES = 64 * 1024;

/** Queues in a token that is limited to certain queues. */
export const MAX_TOKEN_QUEUES = 100;
/** Longer tokens are rejected before any cryptography. */
export const MAX_TOKEN_CHARS = 8192;
/** The dashboard keeps its token in a cookie. Browsers accept cookies of up to 4,096 bytes, including the name. */
export const MAX_SESSION_TOKEN_CHARS = 3800;
/** A browser session ends after this time, even if its token is valid for longer. */
export const MAX_SESSION_SECONDS = 7 * 24 * 60 * 60;

/** Highest number of snoozes per job that a queue can allow. */
export const MAX_SNOOZES = 100_000;
/** With a shorter snooze, a job could run again and again without spending an attempt. */
export const MIN_SNOOZE_SECONDS = 1;

/** Longest wait for the body after the status has arrived. Only the status decides the outcome. */
export const RESPONSE_BODY_MS = 2000;
/** How much is stored of the response to a failed request of the relay. */
export const MAX_FAILED_RESPONSE_CHARS = 1000;

/** Queues, types or workers in one response about stats, and groups of errors in each of its sections. */
export const MAX_STATS_GROUPS = 200;

/** A scheduled time counts as missed if it is older than this. Ticks come once a minute, or a little later. */
export const ON_TIME_SECONDS = 90;

/** Missed times that one schedule can catch up on. */
export const MAX_MISSED_SLOTS = 100;
/** Up to this size, a tool's result for an AI agent is also sent as text. */
export const MAX_AGENT_TEXT_BYTES = 512 * 1024;
/** Rows per table that one retention call deletes, and calls per tick. */
export const MAX_RETENTION_ROWS = 5000;
export const MAX_RETENTION_CALLS = 20;

/** Events that a relay takes at a time, and its lease on their shard. */
export const RELAY_BATCH_EVENTS = 100;
export const RELAY_LEASE_SECONDS = 30;
/** A relay starts no further batch after this time. */
export const MAX_RELAY_MS = 20_000;
/** Attempts per event before it is quarantined. */
export const PUBLISH_ATTEMPTS = 10;
/** A relay waits this long until an event is published. */
export const PUBLISH_TIMEOUT_MS = 15_000;

export const MAX_AGGREGATE_ID_CHARS = 200;
/** Events that one call can replay or skip. */
export const MAX_CHOSEN_EVENTS = 100;

/** A stream without news sends a heartbeat this often. */
export const STREAM_HEARTBEAT_MS = 15 * 1000;
/** A viewer with more unread data than this is disconnected. It catches up after it reconnects. */
export const MAX_STREAM_BACKLOG_BYTES = 4 * 1024 * 1024;
/** Open streams per live feed. */
export const MAX_FEED_VIEWERS = 500;
/** Open streams per user. If a user opens another one, the oldest ends. */
export const MAX_FEED_VIEWERS_PER_ACTOR = 20;
/** `Retry-After` when the live feed is full. */
export const FEED_FULL_RETRY_SECONDS = 10;
/** Unread data of all viewers of a feed together. Above it, the viewer with the most unread data is disconnected. */
export const MAX_FEED_BACKLOG_BYTES = 32 * 1024 * 1024;
/** Time that a viewer has to read the rest after its stream has ended. */
export const STREAM_LINGER_MS = 15 * 1000;
/** Viewers reconnect after a random pause between these two, so that they do not all come at once. */
export const MIN_RECONNECT_MS = 500;
export const MAX_RECONNECT_MS = 3000;
/** Events per read of the live feed: this many stable events, and this many early ones. */
export const MAX_FEED_EVENTS = 200;
/** On platforms without change notices, the live feed reads this often while it has viewers. */
export const FEED_PACE_MS = 2000;
/** Stable events that the feed keeps in memory for viewers that reconnect. */
export const MAX_RECENT_EVENTS = 2000;
/** Metrics are cached for at least this long, and for an hour at most if changes may go unnoticed. */
export const METRICS_CACHE_MS = 10_000;
export const MAX_METRICS_CACHE_MS = 60 * 60 * 1000;
/** Shortest pause between two change notices from one isolate to the live feed. */
export const FEED_BATCH_MS = 100;
/** Time-out of a change notice to the live feed. */
export const FEED_HINT_TIMEOUT_MS = 5000;
/** Pages of changes per response on platforms that cannot stream. Further changes come with the next response. */
export const MAX_SINGLE_BATCH_PAGES = 5;

/** What an invocation needs besides its job: for its start, the claim, the report and the wake-ups. */
export const OVERHEAD_SECONDS = 5;

/** How many handlers a process runs at the same time, unless the app sets a number. */
export const DEFAULT_CONCURRENCY = 10;

/** With `onAlert`, a process checks for problems this often while something happens. */
export const ALERT_CHECK_MS = 60_000;
