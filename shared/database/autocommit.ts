/** Ends a statement that runs outside of a transaction. A front adds jobs and events only for such statements. */
export const AUTOCOMMIT = '/* autocommit */';
