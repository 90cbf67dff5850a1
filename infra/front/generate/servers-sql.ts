import pg from 'pg';

import type { Addresses } from '../addresses.ts';

/** PL/Proxy notices its own time-out up to 2 seconds late. The time-out of the statement must come after that. */
const STATEMENT_MARGIN_SECONDS = 3;
/** The options of a connection string that the front passes on. None of them is a secret. */
const PASSED_ON = /^(?:host|port|options|channel_binding|ssl(?:mode|rootcert|cert|key))$/;

/** Writes how the front reaches its databases, without users and passwords. */
export function serversSql(databases: Addresses['databases'], timeoutSeconds: number): string {
  const servers = Object.entries(databases).map(([name, url]) => {
    const given = [name, connectionInfo(url)].map((text) => pg.escapeLiteral(text));
    return `select leasehold_front.put_database(${given.join(', ')}, ${timeoutSeconds});`;
  });
  return `${servers.join('\n')}
-- PL/Proxy has no time-out for opening a connection. This one ends the wait.
do $$ begin
  execute format('alter database %I set statement_timeout = %L', current_database(), '${timeoutSeconds + STATEMENT_MARGIN_SECONDS}s');
end $$;`;
}

function connectionInfo(url: string): string {
  const { hostname, port, pathname, searchParams } = new URL(url);
  return Object.entries({
    host: decodeURIComponent(hostname).replaceAll(/[[\]]/g, ''),
    port: port || '5432',
    dbname: decodeURIComponent(pathname.slice(1)),
    application_name: 'leasehold proxy',
    ...Object.fromEntries([...searchParams].filter(([key]) => PASSED_ON.test(key))),
  })
    .map(([key, value]) => `${key}='${value.replaceAll(/['\\]/g, '\\$&')}'`)
    .join(' ');
}
