/** The same tests with each other database library (see `listLibraries`). */
import './process-once.test.ts';
