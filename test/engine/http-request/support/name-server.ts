/** A DNS server on loopback, so that no test asks the system's resolver. */
import { createSocket } from 'node:dgram';
import dns from 'node:dns';
import { once } from 'node:events';
import { onTestFinished } from 'vitest';

const [A, AAAA] = [1, 28];
const LOOPBACK = { [A]: [127, 0, 0, 1], [AAAA]: [...Array<number>(15).fill(0), 1] };

/**
 * The first label of a name decides: `both` has 127.0.0.1 and ::1, `v4` has only the former,
 * `deaf6` never answers for IPv6, `slow4` takes 700 ms, `silent` never answers, and others don't
 * exist.
 */
export async function startNameServer() {
  const socket = createSocket('udp4');
  const asked: string[] = [];
  let isSilent = true;
  const held: (() => void)[] = [];
  socket.on('message', (query, from) => {
    const end = query.indexOf(0, 12) + 5;
    const kind = query.toString('latin1', 13, 13 + query[12]);
    const type = query.readUInt16BE(end - 4);
    asked.push(kind);
    const address = kind === 'both' || (/[46]$/.test(kind) && type === A) ? LOOPBACK[type] : [];
    const exists = /^both|[46]$/.test(kind);
    const count = address.length > 0 ? 1 : 0;
    const header = [query[0], query[1], 0x81, exists ? 0x80 : 0x83, 0, 1, 0, count, 0, 0, 0, 0];
    const record = count
      ? [0xc0, 12, 0, type, 0, 1, 0, 0, 0, 0, 0, address.length, ...address]
      : [];
    const answer = Buffer.from([...header, ...query.subarray(12, end), ...record]);
    const reply = () => socket.send(answer, from.port, from.address);
    if (isSilent && (kind === 'silent' || (kind === 'deaf6' && type === AAAA))) held.push(reply);
    else if (kind === 'slow4' && type === A) setTimeout(reply, 700);
    else reply();
  });
  await once(socket.bind(0, '127.0.0.1'), 'listening');
  socket.unref();
  return {
    address: `127.0.0.1:${socket.address().port}`,
    asked,
    /** Answers the questions that it has kept silent about. */
    speak: () => {
      isSilent = false;
      for (const reply of held.splice(0)) reply();
    },
    close: () => void socket.close(),
  };
}

/** Makes this process ask a new name server, until the test ends. */
export async function useNameServer() {
  const server = await startNameServer();
  const before = dns.getServers();
  dns.setServers([server.address]);
  const resolver = { resolve4: dns.promises.resolve4 };
  onTestFinished(async () => {
    server.speak();
    // Its answer arrives after the others, so no question is left open.
    await resolver.resolve4('both.example.com');
    dns.setServers(before);
    server.close();
  });
  return server;
}
