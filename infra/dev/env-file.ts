/** Parses the env files of an app, for `dev` and for `--env-file` alike. */
import { parseEnv } from 'node:util';
import { expand } from 'dotenv-expand';

export type Variables = Readonly<Record<string, string | undefined>>;

/** Stands in for a `$` that must not be expanded. No variable can contain this character. */
const DOLLAR = '\0';
const REFERENCE = /(?<!\\)\$(?:\{(\w+)\}|(\w+))/g;

/**
 * Returns the variables of a file, with `$NAME`, `${NAME}` and `${NAME:-fallback}` expanded as in
 * Next.js and Prisma. An unknown name stays as it is, because it is usually part of a password.
 *
 * @param outside the variables that a reference sees if the file doesn't set them
 * @param overrides the variables that a reference sees even if the file sets them
 * @example parseEnvFile('URL=pg://me:pa$sword@db:${PORT:-5432}') // { URL: 'pg://me:pa$sword@db:5432' }
 */
export function parseEnvFile(
  text: string,
  outside: Variables = {},
  overrides: Variables = {},
): Record<string, string> {
  const written = parseEnv(text.replaceAll(/\r\n?/g, '\n')) as Record<string, string>;
  const all = { ...outside, ...written, ...overrides };
  const resolve = (value: string, path: readonly string[]): string => {
    const scope: Record<string, string> = {};
    for (const [, name = ''] of value.matchAll(/\$\{?(\w+)/g)) {
      const source = path.includes(name) ? outside : all;
      const found = Object.hasOwn(source, name) ? source[name] : undefined;
      if (found === undefined) continue;
      const isOwn = source === all && name in written && !(name in overrides);
      // The library would expand a value again after it has inserted it.
      scope[name] = (isOwn ? resolve(found, [...path, name]) : found).replaceAll('$', DOLLAR);
    }
    const masked = value.replaceAll(REFERENCE, (whole, braced?: string, bare?: string) =>
      Object.hasOwn(scope, braced ?? bare ?? '') ? whole : DOLLAR + whole.slice(1),
    );
    const { parsed } = expand({ parsed: { '=': masked }, processEnv: scope });
    return (parsed?.['='] ?? '').replaceAll(DOLLAR, '$');
  };
  return Object.fromEntries(
    Object.entries(written).map(([name, value]) => [name, resolve(value, [name])]),
  );
}
