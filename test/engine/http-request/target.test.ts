import { describe, expect, test } from 'vitest';

import {
  checkTarget,
  isPublicAddress,
  targetAddressesProblem,
} from '../../../shared/lib/targets.ts';
import { HOSTILE_HOSTS } from './support/hostile-hosts.ts';

const STRICT = { allowHttp: false };
const HTTP = { allowHttp: true };

describe('requests cannot reach private networks', () => {
  test.each([
    'https://example.com/hook',
    'https://example.com:8443/hook?tenant=7',
    'https://93.184.215.14/',
    'https://[2606:2800:220:1:248:1893:25c8:1946]/',
    'https://xn--bcher-kva.example/',
    'https://internal.example.com/',
    'https://notlocalhost.com/',
    'https://172.32.0.1/',
    'https://100.128.0.1/',
  ])('%s is allowed', (url) => {
    expect(checkTarget(url, STRICT)).toMatchObject({ ok: true, listed: false });
  });

  test("allowedHosts: 'public' is the same as no list", () => {
    const policy = { ...STRICT, allowedHosts: 'public' } as const;
    expect(checkTarget('https://example.com/', policy)).toMatchObject({ ok: true, listed: false });
    expect(checkTarget('https://10.0.0.5/', policy).ok).toBe(false);
  });

  test.each(HOSTILE_HOSTS)('%s is refused', (_name, host) => {
    expect(checkTarget(`https://${host}/`, STRICT).ok).toBe(false);
    expect(checkTarget(`http://${host}/`, HTTP).ok).toBe(false);
  });

  test.each([
    'http://example.com/',
    'ftp://example.com/',
    'file:///etc/passwd',
    'javascript:alert(1)',
    'https://user@example.com/',
    'https://user:password@example.com/',
    'https://example.com/#part',
    'https://',
    'example.com',
    '',
    `https://example.com/${'x'.repeat(2000)}`,
  ])('%s is refused too', (url) => {
    expect(checkTarget(url, STRICT).ok).toBe(false);
  });

  test.each([25, 2049, 6000, 6666, 10_080])(
    'port %i, which fetch blocks, is rejected even for a listed host',
    async (port) => {
      const url = `http://127.0.0.1:${port}/`;
      await expect(fetch(url)).rejects.toMatchObject({ cause: { message: 'bad port' } });
      expect(checkTarget(url, { ...HTTP, allowedHosts: [`127.0.0.1:${port}`] })).toEqual({
        ok: false,
        problem: `must not have port ${port}, which fetch blocks`,
      });
    },
  );

  test.each([0, 22, 25, 110, 465, 1023])(
    'port %i belongs to another service and is refused',
    (port) => {
      const url = `http://hooks.example.com:${port}/`;
      expect(checkTarget(url, HTTP)).toMatchObject({
        ok: false,
        problem: expect.stringContaining('port 80, 443') as string,
      });
      const listed = { ...HTTP, allowedHosts: ['hooks.example.com'] };
      expect(checkTarget(url, listed).ok).toBe(false);
      const named = { ...HTTP, allowedHosts: [`hooks.example.com:${port}`] };
      // Of these ports, fetch connects only to the last.
      expect(checkTarget(url, named).ok).toBe(port === 1023);
    },
  );

  test.each([80, 443, 1024, 8080, 65_535])('port %i is allowed', (port) => {
    expect(checkTarget(`http://hooks.example.com:${port}/`, HTTP).ok).toBe(true);
    expect(checkTarget(`https://hooks.example.com:${port}/`, STRICT).ok).toBe(true);
  });

  test('plain http needs allowHttp', () => {
    expect(checkTarget('http://example.com/', HTTP).ok).toBe(true);
    expect(checkTarget('ftp://example.com/', HTTP).ok).toBe(false);
  });

  test('the error never contains the URL', () => {
    const check = checkTarget('https://secret-user:secret-word@10.0.0.1/secret-path', STRICT);
    expect(JSON.stringify(check)).not.toContain('secret');
  });
});

describe('a list of allowed hosts', () => {
  const LISTED = {
    allowHttp: true,
    allowedHosts: ['hooks.example.com', '127.0.0.1:8080', '[::1]:*'],
  };

  test.each([
    'https://hooks.example.com/a',
    'https://HOOKS.example.com./a',
    'http://127.0.0.1:8080/',
    'http://0x7f.1:8080/',
    'http://[::1]:1234/',
    'http://[0:0::1]/',
  ])('allows %s', (url) => {
    expect(checkTarget(url, LISTED)).toMatchObject({ ok: true, listed: true });
  });

  test.each([
    'https://example.com/',
    'https://a.hooks.example.com/',
    'https://hooks.example.com:9000/a',
    'https://hooks.example.com.evil.test/',
    'http://127.0.0.1/',
    'http://127.0.0.1:8081/',
    'http://127.0.0.2:8080/',
  ])('refuses %s', (url) => {
    expect(checkTarget(url, LISTED).ok).toBe(false);
  });

  test('does not turn off the rule for https', () => {
    expect(checkTarget('http://hooks.example.com/', { ...LISTED, allowHttp: false }).ok).toBe(
      false,
    );
  });

  test('allows plain http to a listed host on this machine, and to no other private one', () => {
    const policy = { allowedHosts: ['localhost:4000', '10.0.0.5'] };
    expect(checkTarget('http://localhost:4000/', policy).ok).toBe(true);
    expect(checkTarget('http://10.0.0.5/', policy).ok).toBe(false);
  });

  test('may spell its hosts in any way that a URL may', () => {
    const policy = { allowedHosts: ['Hooks.Example.com', '0x7f.1:8080', '[0:0::1]'] };
    for (const host of ['hooks.example.com', '127.0.0.1:8080', '[::1]'])
      expect(checkTarget(`https://${host}/`, policy).ok).toBe(true);
  });

  test('treats the default port of a protocol as that port', () => {
    const policy = { allowHttp: true, allowedHosts: ['a.example:443'] };
    expect(checkTarget('https://a.example/', policy).ok).toBe(true);
    expect(checkTarget('http://a.example/', policy).ok).toBe(false);
  });
});

describe('addresses that a name resolves to', () => {
  test.each([[['93.184.215.14']], [['93.184.215.14', '2606:2800:220:1:248:1893:25c8:1946']]])(
    '%j is public',
    (addresses) => {
      expect(targetAddressesProblem(addresses)).toBeUndefined();
    },
  );

  test.each([
    [['169.254.169.254']],
    [['93.184.215.14', '10.0.0.1']],
    [['::1']],
    [['fe80::1%eth0']],
    [['::ffff:10.0.0.1']],
    [['not an address']],
    [['']],
  ])('%j is not public', (addresses) => {
    expect(targetAddressesProblem(addresses)).toBeDefined();
  });

  test('an address cannot contain another URL', () => {
    expect(isPublicAddress('93.184.215.14/@10.0.0.1')).toBe(false);
    expect(isPublicAddress('93.184.215.14#')).toBe(false);
    expect(isPublicAddress('user@93.184.215.14')).toBe(false);
    expect(isPublicAddress('93.184.215.14:80')).toBe(false);
  });
});
