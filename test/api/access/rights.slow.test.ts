/** Tries each kind of caller against each way in. docs/run/threat-model.md says the same in words. */
import { describe } from 'vitest';

import { testRoleRights } from './support/role-rights.ts';
import { testTokenRights } from './support/token-rights.ts';

describe('tokens', () => {
  testTokenRights();
});
describe('roles', () => {
  testRoleRights();
});
