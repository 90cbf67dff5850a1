import { fulfilOrder, notify } from '../../../docs/examples/steps/order.ts';
import { leasehold } from '../../../functions/package/cloudflare.ts';

export { LeaseholdClock } from '../../../functions/package/cloudflare.ts';

export default leasehold({ jobs: [fulfilOrder, notify] }).worker();
