/** Reads what a release knows about its schema from the files in `migrations/`. */
import { createHash } from 'node:crypto';
import { readdirSync, readFileSync } from 'node:fs';
import { join, parse } from 'node:path';

import { migrationsFolder } from './folder.ts';
import { readRoutines } from './routines.ts';

const MIGRATION_FILE = /^\d{4}_[a-z0-9_]+\.sql$/;
const CREATE_INDEX =
  /^create (unique )?index (?:concurrently )?(?:if not exists )?(\w+)\s+(on (leasehold\.\w+)[^;]*);/gm;
const DROP_INDEX = /^drop index (?:if exists )?leasehold\.(\w+)/gm;
const TRIGGER =
  /^(create|drop) (?:or replace |constraint )?trigger (?:if exists )?(\w+)[^;]*?\son leasehold\.(\w+)[^;]*;/gm;

export interface Release {
  readonly version: number;
  readonly migrations: readonly Migration[];
  /** The steps that bring the tables of an earlier candidate to `0001_initial`, oldest first. */
  readonly conversions: readonly Conversion[];
  /** The indexes that exist after the last migration, keyed by name. */
  readonly indexes: ReadonlyMap<string, Index>;
  /** The statement that creates each trigger, keyed by `<table>.<trigger>`. */
  readonly triggers: ReadonlyMap<string, string>;
  readonly routines: ReadonlyMap<string, string>;
  /** A hash of the routines' source. */
  readonly hash: string;
}

interface Change {
  readonly name: string;
  /**
   * The SQL. Statements that add an index to an existing table are removed, because those indexes
   * are built separately.
   */
  readonly text: string;
  /** The names of the database objects that `text` refers to. */
  readonly names: readonly string[];
}

interface Migration extends Change {
  readonly version: number;
  readonly hash: string;
}

/**
 * The candidates rc.1 to rc.4 each had their own `0001_initial`, so only its hash tells their
 * tables apart. A conversion ends by storing the hash of the next candidate.
 */
interface Conversion extends Change {
  /** The hash that the candidate stored for its `0001_initial`. */
  readonly from: string;
}

interface Index {
  readonly table: string;
  create(mode: '' | 'concurrently'): string;
}

/** Reads this release's migrations and routines from disk. */
export function readRelease(): Release {
  const indexes = new Map<string, Index>();
  const triggers = new Map<string, string>();
  const files = readdirSync(migrationsFolder()).filter((file) => MIGRATION_FILE.test(file));
  const migrations = files.toSorted().map((file): Migration => {
    const whole = withoutComments(readFileSync(join(migrationsFolder(), file), 'utf8'));
    let text = whole;
    for (const [, name = ''] of whole.matchAll(DROP_INDEX)) indexes.delete(name);
    for (const [all, unique = '', name = '', rest, table = ''] of whole.matchAll(CREATE_INDEX)) {
      const create = (mode: string): string => `create ${unique}index ${mode} ${name} ${rest}`;
      indexes.set(name, { table, create });
      text = text.replace(all, () =>
        whole.includes(`create table ${table} `) ? `${create('')};` : '',
      );
    }
    for (const [statement, verb, name, table] of whole.matchAll(TRIGGER)) {
      if (verb === 'drop') triggers.delete(`${table}.${name}`);
      else triggers.set(`${table}.${name}`, statement.replaceAll(/\s+/g, ' '));
    }
    return {
      version: Number.parseInt(file, 10),
      name: parse(file).name,
      hash: hashOf(whole),
      text,
      names: namesIn(text),
    };
  });
  const routines = readRoutines();
  const hash = hashOf([...routines.values()].toSorted().join(''));
  return {
    version: migrations.at(-1)?.version ?? 0,
    migrations,
    conversions: readConversions(),
    indexes,
    triggers,
    routines,
    hash,
  };
}

function readConversions(): Conversion[] {
  const folder = join(migrationsFolder(), 'candidates');
  const files = readdirSync(folder).filter((file) => file.endsWith('.sql'));
  return files.toSorted().map((file) => {
    const whole = readFileSync(join(folder, file), 'utf8');
    const text = withoutComments(whole);
    const from = /^-- converts: (\w+)/.exec(whole)?.[1] ?? '';
    return { name: parse(file).name, from, text, names: namesIn(text) };
  });
}

function withoutComments(text: string): string {
  return text.replaceAll(/^ *--.*/gm, '');
}

function namesIn(text: string): string[] {
  return [...new Set(text.match(/(?<=\bleasehold\.)\w+/g))];
}

/** Hashes text with its whitespace normalized, because a Windows checkout may have different line endings. */
function hashOf(text: string): string {
  return createHash('sha256')
    .update(text.trim().replaceAll(/\s+/g, ' '))
    .digest('hex')
    .slice(0, 16);
}
