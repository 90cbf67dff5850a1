import type pg from 'pg';

const ROWS_PER_PAGE = 2000;
let cursors = 0;

/**
 * Reads the rows of a query page by page, so that memory use stays constant. The client must be in a transaction. Use
 * repeatable read if several streams must show the same snapshot.
 */
export async function* streamRows<Row extends pg.QueryResultRow>(
  client: pg.ClientBase,
  query: string,
): AsyncGenerator<Row, void> {
  cursors += 1;
  const name = `history_${cursors}`;
  await client.query(`declare ${name} no scroll cursor for ${query}`);
  for (;;) {
    const { rows } = await client.query<Row>(`fetch ${ROWS_PER_PAGE} from ${name}`);
    yield* rows;
    if (rows.length < ROWS_PER_PAGE) break;
  }
  await client.query(`close ${name}`);
}

/** A stream of rows ordered by job id. `take` returns the rows of one job after another. */
export class RowsByJob<Row extends { readonly job_id: string }> {
  readonly #rows: AsyncGenerator<Row, void>;
  #next: Row | undefined;

  private constructor(rows: AsyncGenerator<Row, void>) {
    this.#rows = rows;
  }

  static async open<Row extends pg.QueryResultRow & { readonly job_id: string }>(
    client: pg.ClientBase,
    query: string,
  ): Promise<RowsByJob<Row>> {
    const stream = new RowsByJob(streamRows<Row>(client, query));
    await stream.#advance();
    return stream;
  }

  /** The job of the next row; undefined at the end. */
  get job(): string | undefined {
    return this.#next?.job_id;
  }

  /** All rows of a job. The rows of earlier jobs must have been taken before. */
  async take(job: string): Promise<Row[]> {
    const rows: Row[] = [];
    while (this.#next?.job_id === job) {
      rows.push(this.#next);
      await this.#advance();
    }
    return rows;
  }

  async #advance(): Promise<void> {
    const { value, done } = await this.#rows.next();
    this.#next = done === true ? undefined : value;
  }
}
