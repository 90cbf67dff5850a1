import { isLoopback } from '../lib/http.ts';

/**
 * Translates a provider's URL, which is written for libpq, for the `pg` driver. It never weakens
 * the check of another machine's certificate.
 *
 * - `sslrootcert=system` asks for a full check against the public CAs, but `pg` would look for a file named "system".
 * - `pg` 8 treats `prefer`, `require` and `verify-ca` as `verify-full`, and prints a long warning that version 9 won't. So we name
 *   that mode, unless the URL asks for libpq's meanings with `uselibpqcompat`.
 * - `prefer` and `allow` accept a server without TLS, but `pg` can't fall back. On this machine,
 *   where a server rarely has TLS and nobody can eavesdrop, they mean `disable`.
 *
 * The other parts stay as they were written, because `pg` accepts URLs that `URL` would reject or encode differently.
 */
export function toPgUrl(url: string): string {
  return url.replace(/(?<=\?)[^#]*/, (query) => {
    const {
      sslmode = '',
      sslrootcert,
      uselibpqcompat,
      host = URL.parse(url)?.hostname ?? '',
    } = Object.fromEntries(new URLSearchParams(query));
    const isSystem = sslrootcert === 'system';
    const isAlias = /^(?:prefer|require|verify-ca)$/.test(sslmode) && uselibpqcompat !== 'true';
    const isPlain = /^(?:prefer|allow)$/.test(sslmode) && !sslrootcert && isLoopback(host);
    if (!isSystem && !isAlias && !isPlain) return query;
    const replaced = isSystem ? /^ssl(?:mode|rootcert)=/ : /^sslmode=/;
    const kept = query.split('&').filter((part) => !replaced.test(part));
    return [...kept, `sslmode=${isPlain ? 'disable' : 'verify-full'}`].join('&');
  });
}
