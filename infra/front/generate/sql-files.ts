import { readdirSync, readFileSync } from 'node:fs';

const SQL = new URL('../sql/', import.meta.url);

/** Reads one file of `infra/front/sql/`. */
export function readSqlFile(path: string): string {
  return readFileSync(new URL(path, SQL), 'utf8');
}

/** Reads all SQL for the front, or all SQL for a database behind it. */
export function readSqlFolder(folder: 'front' | 'part'): string {
  return readdirSync(new URL(folder, SQL))
    .toSorted()
    .map((file) => readSqlFile(`${folder}/${file}`))
    .join('\n');
}
