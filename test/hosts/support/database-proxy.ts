import { once } from 'node:events';
import { connect, createServer, type AddressInfo, type Socket } from 'node:net';

/** Stands between an app and Postgres. It sees statements as the database does, whatever the driver. */
export interface DatabaseProxy {
  readonly url: string;
  /** The first routine or table of Leasehold in each statement so far, such as `claim`. */
  readonly statements: string[];
  /** How many queries Postgres has answered so far, whatever they named. `begin` and `commit` count too. */
  responses(): number;
  /** How many connections the app has opened so far. */
  connections(): number;
  /** Holds back the next response that contains this text. Resolves then, with the function that delivers it. */
  holdResponse(text: string): Promise<() => void>;
  /** Asks for each routine and each `commit`. If it says yes, the statement runs, and the connection closes instead of responding. */
  loseResponses(isLost: (name: string) => boolean): void;
  /** While the database is away, each connection is closed. */
  setAway(isAway: boolean): void;
  close(): void;
}

export const READY_FOR_QUERY = Buffer.from([0x5a, 0, 0, 0, 5]);

/** @param delayMs how long all that the app sends is on its way */
export async function startDatabaseProxy(databaseUrl: string, delayMs = 0): Promise<DatabaseProxy> {
  const url = new URL(databaseUrl);
  const upstream = { host: url.hostname, port: Number(url.port), noDelay: true };
  const statements: string[] = [];
  const sockets = new Set<Socket>();
  let connections = 0;
  let responses = 0;
  let isAway = false;
  let hold: { readonly text: string; resolve(deliver: () => void): void } | undefined;
  let isLost: ((name: string) => boolean) | undefined;
  const server = createServer({ noDelay: true }, (app) => {
    connections += 1;
    if (isAway) return void app.destroy();
    const database = connect(upstream);
    sockets.add(app);
    for (const socket of [app, database]) {
      socket.on('error', () => undefined);
      socket.on('close', () => {
        sockets.delete(app);
        app.destroy();
        database.destroy();
      });
    }
    let isLosing = false;
    app.on(
      'data',
      readStatements((name) => {
        if (name !== 'commit') statements.push(name);
        isLosing ||= isLost?.(name) === true;
      }),
    );
    if (delayMs === 0) app.pipe(database);
    else app.on('data', (bytes) => setTimeout(() => database.write(bytes), delayMs));
    let held: typeof hold;
    database.on('data', (bytes) => {
      for (let at = 0; (at = bytes.indexOf(READY_FOR_QUERY, at) + 1) > 0;) responses += 1;
      if (isLosing) {
        if (bytes.includes(READY_FOR_QUERY)) app.destroy();
        return;
      }
      if (hold !== undefined && bytes.includes(hold.text)) [held, hold] = [hold, undefined];
      // Pgpool-II reads the rows before it lets the statement commit, so only the end of the response is held back.
      if (held === undefined || !bytes.includes(READY_FOR_QUERY)) return void app.write(bytes);
      database.pause();
      held.resolve(() => app.write(bytes, () => database.resume()));
      held = undefined;
    });
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  url.port = String((server.address() as AddressInfo).port);
  const disconnect = (): void => sockets.forEach((socket) => socket.destroy());
  return {
    url: url.href,
    statements,
    responses: () => responses,
    connections: () => connections,
    holdResponse: (text) => new Promise((resolve) => (hold = { text, resolve })),
    loseResponses: (choose) => void (isLost = choose),
    setAway: (away) => {
      isAway = away;
      if (away) disconnect();
    },
    close: () => {
      server.close();
      disconnect();
    },
  };
}

/** Puts the database a round trip away. Without a delay, nothing stands in between. */
export async function delayDatabase(
  url: string,
  delayMs = 0,
): Promise<Pick<DatabaseProxy, 'url' | 'close'>> {
  return delayMs === 0 ? { url, close: () => undefined } : await startDatabaseProxy(url, delayMs);
}

/** Reads what one client sends. See "Message Formats" in the manual of Postgres. */
export function readStatements(onStatement: (name: string) => void): (bytes: Buffer) => void {
  const prepared = new Map<string, string>();
  let unread = Buffer.alloc(0);
  let typeBytes = 0; // The first message has no type.
  return (bytes) => {
    unread = Buffer.concat([unread, bytes]);
    while (unread.length >= typeBytes + 4) {
      const end = typeBytes + unread.readInt32BE(typeBytes);
      if (unread.length < end) return;
      const type = unread.toString('latin1', 0, typeBytes);
      const [first = '', second = ''] = unread.toString('utf8', typeBytes + 4, end).split('\0', 2);
      if (type === 'P') prepared.set(first, second);
      const text = { Q: first, B: prepared.get(second) }[type];
      // A poll calls several functions, and the search comes last.
      const name = [...(text ?? '').matchAll(/\b(?:leasehold|eu|us)\.(\w+)/g)].at(-1)?.[1];
      if (name !== undefined) onStatement(name);
      else if (/^commit/i.test(text ?? '')) onStatement('commit');
      unread = unread.subarray(end);
      typeBytes = 1;
    }
  };
}
