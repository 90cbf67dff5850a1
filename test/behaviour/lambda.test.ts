import { describe } from 'vitest';
import { behaviour } from './behaviour.ts';
import { onDeadBehaviour } from './on-dead.ts';
import { startLambdaForm } from './support/lambda-form.ts';

describe('C.1 C.6 on AWS: the bundle of the stack, called with Lambda events', () => {
  behaviour(startLambdaForm);
  onDeadBehaviour(startLambdaForm);
});
