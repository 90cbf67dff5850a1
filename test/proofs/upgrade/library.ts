/** What the proof calls of a release. An archive contains this file as a bundle. */
export { migrate } from '../../../infra/migrate.ts';
export { createClient } from '../../../shared/client/client.ts';
export { work } from '../../../shared/client/work.ts';
export { processOnceIn } from '../../../shared/inbox/inbox.ts';
export { receiveSignedEvent } from '../../../shared/inbox/receive.ts';
export { appendIn } from '../../engine/outbox/support/append-in.ts';
export { enqueueIn } from '../../support/enqueue-in.ts';
