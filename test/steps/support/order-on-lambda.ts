import { fulfilOrder, notify } from '../../../docs/examples/steps/order.ts';
import { leasehold } from '../../../functions/package/lambda.ts';

export const { work } = leasehold({ jobs: [fulfilOrder, notify] });
