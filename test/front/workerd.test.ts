import { behaviour } from '../behaviour/behaviour.ts';
import { startWorkerdForm } from '../behaviour/support/workerd-form.ts';
import { throughFront } from './support/front-form.ts';
import { withFront } from './support/with-front.ts';

withFront('X.1 through a front, in workerd', () => {
  behaviour(throughFront(startWorkerdForm, ['reports', 'hooks']));
});
