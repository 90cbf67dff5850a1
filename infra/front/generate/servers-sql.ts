import pg from 'pg';

import type { Addresses } from '../addresses.ts';

/** Ends a connection within about 5 seconds when its host has vanished. */
const KEEPALIVE = { keepalives_idle: '2', keepalives_interval: '1', tcp_user_timeout: '5000' };
/** The options of a connection string that the front passes on. None of them is a secret. */
const PASSED_ON = /^(?:host|port|options|channel_binding|ssl(?:mode|rootcert|cert|key))$/;

/** Writes how the front reaches its databases, without users and passwords. */
export function serversSql(databases: Addresses['databases'], timeoutSeconds: number): string {
  const servers = Object.entries(databases).map(([name, url]) => {
    const given = [name, connectionInfo(url)].map((text) => pg.escapeLiteral(text));
    return `select leasehold_front.put_database(${given.join(', ')});`;
  });
  return `${servers.join('\n')}
-- PL/Proxy has no time-out that works while a database is silent.
do $$ begin
  execute format('alter database %I set statement_timeout = %L', current_database(), '${timeoutSeconds}s');
end $$;
-- The same limit, which a caller cannot change.
create or replace function leasehold_front.time_out() returns interval language sql stable return interval '${timeoutSeconds}s';
revoke all on function leasehold_front.time_out from public;`;
}

/** The address of a database as the front stores it. */
export function connectionInfo(url: string): string {
  const { hostname, port, pathname, searchParams } = new URL(url);
  return Object.entries({
    host: decodeURIComponent(hostname).replaceAll(/[[\]]/g, ''),
    port: port || '5432',
    dbname: decodeURIComponent(pathname.slice(1)),
    application_name: 'leasehold proxy',
    ...KEEPALIVE,
    ...Object.fromEntries([...searchParams].filter(([key]) => PASSED_ON.test(key))),
  })
    .map(([key, value]) => `${key}='${value.replaceAll(/['\\]/g, '\\$&')}'`)
    .join(' ');
}
