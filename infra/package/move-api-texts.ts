import { cpSync, globSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { parseAst } from 'vitest/node';

const TEXTS: readonly unknown[] = ['summary', 'description', 'example'];

/**
 * Takes the texts and examples of the HTTP calls out of the bundles of apps. Only `leasehold/api-docs` shows them, but a
 * bundler cannot drop parts of an object. So the docs get a full copy of `shared/api/`, and the routes one without texts.
 *
 * @param folder the compiled package
 */
export function moveApiTexts(folder: string): void {
  cpSync(join(folder, 'shared/api'), join(folder, 'shared/api-with-texts'), {
    recursive: true,
    filter: (path) => !path.endsWith('.d.ts'),
  });
  rewrite(folder, 'shared/openapi/*.js', (code) =>
    code.replaceAll('../api/', '../api-with-texts/'),
  );
  rewrite(folder, 'shared/api/*.js', (code) =>
    textsIn(parseAst(code)).reduceRight(
      (rest, { start, end }) => rest.slice(0, start) + rest.slice(end).replace(/^,/, ''),
      code,
    ),
  );
}

function rewrite(folder: string, pattern: string, change: (code: string) => string): void {
  for (const name of globSync(pattern, { cwd: folder })) {
    writeFileSync(join(folder, name), change(readFileSync(join(folder, name), 'utf8')));
  }
}

interface SyntaxNode {
  readonly type?: string;
  readonly key?: { readonly name?: string };
  readonly start: number;
  readonly end: number;
}

/** Finds the properties with texts, in the order of the file. Skips calls, because a schema may have a field of such a name. */
function textsIn(value: unknown): SyntaxNode[] {
  if (typeof value !== 'object' || value === null) return [];
  const node = value as SyntaxNode;
  if (node.type === 'CallExpression' || node.type === 'ObjectPattern') return [];
  if (node.type === 'Property' && TEXTS.includes(node.key?.name)) return [node];
  return Object.values(value).flatMap(textsIn);
}
