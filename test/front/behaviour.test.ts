import { behaviour } from '../behaviour/behaviour.ts';
import { startProcessForm } from '../behaviour/support/process-form.ts';
import { throughFront } from './support/front-form.ts';
import { withFront } from './support/with-front.ts';

withFront('X.1 through a front, in this process', () => {
  behaviour(throughFront(startProcessForm, ['http', 'for-agents']));
});
