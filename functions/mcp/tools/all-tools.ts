import type { Tool } from './tool.ts';
import { askAHuman } from './ask-a-human.ts';
import { claim } from './claim.ts';
import { enqueue } from './enqueue.ts';
import { HUMAN_TOOLS } from './human.ts';
import { LEASE_TOOLS } from './lease.ts';
import { READ_TOOLS } from './read-tools.ts';
import { STEP_TOOLS } from './steps.ts';

/** All tools, in the order in which agents see them. */
export const TOOLS: readonly Tool[] = [
  claim,
  ...LEASE_TOOLS,
  askAHuman,
  enqueue,
  ...READ_TOOLS,
  ...HUMAN_TOOLS,
  ...STEP_TOOLS,
];
