/**
 * The scopes of a token. `enqueue`: add jobs and send signals. `work`: take jobs and report results. `operate`: retry, cancel, pause and
 * configure. `read`: read only. `human`: decide jobs that need a person.
 */
export const SCOPES = ['enqueue', 'work', 'operate', 'read', 'human'] as const;
export type Scope = (typeof SCOPES)[number];
