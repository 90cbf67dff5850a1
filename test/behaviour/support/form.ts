import type { TestDatabase } from '../../support/database.ts';

/** One form of the deployment: the same code on another platform. */
export interface Form {
  /** Calls the API from outside. */
  fetch(path: string, init?: FormRequest): Promise<Response>;
  /** Runs the scheduled pass once and waits for its end. */
  drain(): Promise<void>;
  close(): Promise<void>;
}

export interface FormRequest {
  readonly method?: string;
  readonly headers?: Readonly<Record<string, string>>;
  readonly body?: string;
}

/** Starts a form with these variables, in addition to those for its database. By default, the database is new. */
export type StartForm = (
  variables: Readonly<Record<string, string>>,
  database?: TestDatabase,
) => Promise<Form>;
