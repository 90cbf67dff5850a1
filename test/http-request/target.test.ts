import { describe, expect, test } from 'vitest';

import {
  checkPushTarget,
  isPublicAddress,
  targetAddressesProblem,
} from '../../shared/lib/targets.ts';
import { HOSTILE_HOSTS } from './support/hostile-hosts.ts';

const STRICT = { allowHttp: false };
const HTTP = { allowHttp: true };

describe('pushes cannot reach private networks', () => {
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
    expect(checkPushTarget(url, STRICT)).toMatchObject({ ok: true, listed: false });
  });

  test.each(HOSTILE_HOSTS)('%s is refused', (_name, host) => {
    expect(checkPushTarget(`https://${host}/`, STRICT).ok).toBe(false);
    expect(checkPushTarget(`http://${host}/`, HTTP).ok).toBe(false);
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
    expect(checkPushTarget(url, STRICT).ok).toBe(false);
  });

  test.each([25, 2049, 6000, 6666, 10_080])(
    'port %i, which fetch blocks, is rejected even for a listed host',
    async (port) => {
      const url = `http://127.0.0.1:${port}/`;
      await expect(fetch(url)).rejects.toMatchObject({ cause: { message: 'bad port' } });
      expect(checkPushTarget(url, { ...HTTP, allowedHosts: [`127.0.0.1:${port}`] })).toEqual({
        ok: false,
        problem: `must not have port ${port}, which fetch blocks`,
      });
    },
  );

  test.each([0, 22, 25, 110, 465, 1023])(
    'port %i belongs to another service and is refused',
    (port) => {
      const url = `http://hooks.example.com:${port}/`;
      expect(checkPushTarget(url, HTTP)).toMatchObject({
        ok: false,
        problem: expect.stringContaining('port 80, 443') as string,
      });
      const listed = { ...HTTP, allowedHosts: ['hooks.example.com'] };
      expect(checkPushTarget(url, listed).ok).toBe(false);
      const named = { ...HTTP, allowedHosts: [`hooks.example.com:${port}`] };
      // Of these ports, fetch connects only to the last.
      expect(checkPushTarget(url, named).ok).toBe(port === 1023);
    },
  );

  test.each([80, 443, 1024, 8080, 65_535])('port %i is allowed', (port) => {
    expect(checkPushTarget(`http://hooks.example.com:${port}/`, HTTP).ok).toBe(true);
    expect(checkPushTarget(`https://hooks.example.com:${port}/`, STRICT).ok).toBe(true);
  });

  test('plain http needs a setting of the deployment', () => {
    expect(checkPushTarget('http://example.com/', HTTP).ok).toBe(true);
    expect(checkPushTarget('ftp://example.com/', HTTP).ok).toBe(false);
  });

  test('the error never contains the URL', () => {
    const check = checkPushTarget('https://secret-user:secret-word@10.0.0.1/secret-path', STRICT);
    expect(JSON.stringify(check)).not.toContain('secret');
  });
});

describe('a list of allowed hosts', () => {
  const LISTED = {
    allowHttp: true,
    allowedHosts: ['hooks.example.com', '127.0.0.1:8080', '[::1]'],
  };

  test.each([
    'https://hooks.example.com/a',
    'https://HOOKS.example.com./a',
    'https://hooks.example.com:9000/a',
    'http://127.0.0.1:8080/',
    'http://0x7f.1:8080/',
    'http://[::1]:1234/',
    'http://[0:0::1]/',
  ])('allows %s', (url) => {
    expect(checkPushTarget(url, LISTED)).toMatchObject({ ok: true, listed: true });
  });

  test.each([
    'https://example.com/',
    'https://a.hooks.example.com/',
    'https://hooks.example.com.evil.test/',
    'http://127.0.0.1/',
    'http://127.0.0.1:8081/',
    'http://127.0.0.2:8080/',
  ])('refuses %s', (url) => {
    expect(checkPushTarget(url, LISTED).ok).toBe(false);
  });

  test('does not turn off the rule for https', () => {
    expect(checkPushTarget('http://hooks.example.com/', { ...LISTED, allowHttp: false }).ok).toBe(
      false,
    );
  });

  test('treats the default port of a protocol as that port', () => {
    const policy = { allowHttp: true, allowedHosts: ['a.example:443'] };
    expect(checkPushTarget('https://a.example/', policy).ok).toBe(true);
    expect(checkPushTarget('http://a.example/', policy).ok).toBe(false);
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
