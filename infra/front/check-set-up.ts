import type pg from 'pg';

/**
 * Checks that this database can be the front of the named ones.
 *
 * @returns the names of the databases that it has already
 */
export async function checkFront(front: pg.Client, names: readonly string[]): Promise<string[]> {
  if (await hasTable(front, 'leasehold.jobs')) {
    throw new Error(
      'DATABASE_URL names a database with the tables of Leasehold. Set DATABASE_URL_HOME to that one, and DATABASE_URL to an empty database for the front.',
    );
  }
  if (!(await valueOf(front, `select true from pg_available_extensions where name = 'plproxy'`))) {
    throw new Error(
      'The server of the front lacks PL/Proxy. On Debian, install postgresql-<version>-plproxy.',
    );
  }
  if (!(await hasTable(front, 'leasehold_front.databases'))) return [];
  const { rows } = await front.query<{ name: string }>(
    'select name from leasehold_front.databases',
  );
  const known = rows.map(({ name }) => name);
  const missing = known.find((name) => !names.includes(name));
  if (missing !== undefined) {
    throw new Error(`The front also has the database "${missing}". Set ${variableOf(missing)}.`);
  }
  return known;
}

/** Refuses a wrong address, which would hide queues and their jobs. */
export async function checkDatabase(
  client: pg.Client,
  name: string,
  known: readonly string[],
): Promise<void> {
  const variable = variableOf(name);
  if (!(await hasTable(client, 'leasehold.jobs'))) {
    throw new Error(
      `The database "${name}" has no tables of Leasehold. Run: DATABASE_URL="$${variable}" npx leasehold migrate`,
    );
  }
  const ownName = await valueOf(
    client,
    `obj_description(to_regnamespace('leasehold_part'), 'pg_namespace')`,
  );
  if (ownName === name) return;
  if (ownName !== undefined) throw new Error(`${variable} names the database "${ownName}".`);
  if (known.includes(name)) {
    throw new Error(
      `${variable} names another database than before. Give a new database a new name.`,
    );
  }
  const queue = await valueOf(client, 'select min(name) from leasehold.queues');
  if (name !== 'home' && queue !== undefined) {
    throw new Error(
      `The database "${name}" has the queue "${queue}". Only the home database may have queues when you add it.`,
    );
  }
}

export async function hasTable(client: pg.Client, table: string): Promise<boolean> {
  return (await valueOf(client, 'to_regclass($1)', table)) !== undefined;
}

async function valueOf(
  client: pg.Client,
  expression: string,
  ...values: string[]
): Promise<string | undefined> {
  const { rows } = await client.query<{ value: string | null }>(
    `select (${expression})::text as value`,
    values,
  );
  return rows[0]?.value ?? undefined;
}

function variableOf(name: string): string {
  return `DATABASE_URL_${name.toUpperCase()}`;
}
