/** The same tests with each other database library (see `listLibraries`). */
import './abandoned.test.ts';
