import { fulfilOrder, notify } from '../../../../docs/examples/steps/order.ts';
import { leasehold } from '../../../../functions/package/node.ts';

const jobs = leasehold({ jobs: [fulfilOrder, notify] });
await jobs.start();
process.on('message', () => void jobs.wake());
process.on('disconnect', () => process.exit());
