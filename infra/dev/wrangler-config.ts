/** Reads an app's wrangler configuration, in each of its three formats. */
import { join } from 'node:path';
import { parse as parseJsonc } from 'jsonc-parser';
import { parse as parseToml, TomlError } from 'smol-toml';

import { readText } from './text-files.ts';

/** In the order in which wrangler looks for them. */
export const WRANGLER_CONFIGS = ['wrangler.json', 'wrangler.jsonc', 'wrangler.toml'];

/** The settings that `leasehold dev` reads. */
export interface WranglerConfig {
  readonly dev?: { readonly port?: number };
  readonly hyperdrive?: readonly {
    readonly binding?: string;
    readonly localConnectionString?: string;
  }[];
  readonly assets?: {
    readonly not_found_handling?: string;
    readonly run_worker_first?: boolean | readonly string[];
  };
  readonly env?: Readonly<Record<string, WranglerConfig>>;
}

/**
 * Returns each wrangler file in the folder, with its top level followed by its environments.
 *
 * @throws {Error} if `wrangler.toml` is not valid TOML
 */
export function readWranglerConfigs(folder: string): { file: string; stages: WranglerConfig[] }[] {
  return WRANGLER_CONFIGS.flatMap((file) => {
    const top = readConfig(join(folder, file));
    return top ? { file, stages: [top, ...Object.values(top.env ?? {})] } : [];
  });
}

function readConfig(path: string): WranglerConfig | undefined {
  const text = readText(path);
  if (text === '') return undefined;
  try {
    return (path.endsWith('.toml') ? parseToml(text) : parseJsonc(text)) as WranglerConfig;
  } catch (error) {
    if (!(error instanceof TomlError)) throw error;
    // The rest of the message quotes the file, which may hold a password.
    throw new Error(`${path}, line ${error.line}: ${error.message.split('\n')[0]}`);
  }
}
