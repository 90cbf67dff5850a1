/** The same tests with each other database library (see `listLibraries`). */
import './actions.test.ts';
