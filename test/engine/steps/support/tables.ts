/** The tables that only jobs with steps need. */
export const TABLES = [
  'steps',
  'signals',
  'children',
  'parents_to_wake',
  'keyed_events',
  'undos',
  'rollbacks',
];
