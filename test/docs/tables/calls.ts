import { methodAndPath } from '../../../shared/api/calls.ts';
import type { CallName } from '../../../shared/api/calls.ts';
import { RESOURCES } from '../../../shared/api/resources.ts';
import { markdownTable, sections } from './table.ts';

const ACCESS: Readonly<Record<string, string>> = { public: 'none', any_token: 'any' };

/** The calls of the HTTP API, one table per resource. */
export function callTables(): string {
  return sections(
    RESOURCES.map(({ title, api }) => [
      title,
      markdownTable(
        ['call', 'what it does', 'scope'],
        Object.entries(api).map(([name, { summary, access }]) => {
          const { method, path } = methodAndPath(name as CallName);
          const call = `${method} ${path.replaceAll(/:(\w+)/g, '{$1}')}`;
          return [
            `\`${call}\``,
            summary,
            [access]
              .flat()
              .map((one) => ACCESS[one] ?? `\`${one}\``)
              .join(' or '),
          ];
        }),
      ),
    ]),
  );
}
