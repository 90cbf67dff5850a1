/** Keeps the template's functions deployed on this machine, and deploys again after each save. */
import { once } from 'node:events';
import { basename, dirname, join } from 'node:path';
import { setTimeout as pause } from 'node:timers/promises';
import { isDeepStrictEqual } from 'node:util';
import { watch } from 'chokidar';

import type { Variables } from '../env-file.ts';
import { build, getBuildKey } from './build.ts';
import type { Code } from './build.ts';
import { createContainers } from './containers.ts';
import type { Containers, OnChunk } from './containers.ts';
import { ENV_FILES, readEnvFiles, toEnvironment } from './environment.ts';
import { findWorkers, readTemplate } from './template.ts';
import type { SamFunction, Template } from './template.ts';
import { listGaps, listPackedSecrets } from './warnings.ts';

/** An editor or a formatter often writes several times for one save. */
const SETTLE_MS = 50;
const SOURCE = /\.[cm]?[jt]sx?$|[\\/](?:package|tsconfig)\.json$/;

export interface StackOptions {
  /** The template's absolute path. */
  readonly template: string;
  /** The app's root folder, which has the env files. */
  readonly folder: string;
  readonly env: Variables;
  readonly print: (line: string) => void;
}

interface AwsAccess {
  /** The variables that select the user's profile, if any. */
  readonly profile: Variables | undefined;
  /** Returns the URL at which the function with this logical id reaches our imitation of AWS. */
  getEndpoint(caller: string): string;
}

interface Deployed {
  readonly one: SamFunction;
  readonly code: Code;
  readonly env: Variables;
  readonly containers: Containers;
}

export class Stack {
  template: Template;
  readonly #options: StackOptions;
  readonly #aws: AwsAccess;
  #deployed = new Map<string, Deployed>();
  #deploying: Promise<void> = Promise.resolve();
  #warnings: readonly string[] = [];

  /** @throws if the template is invalid */
  constructor(options: StackOptions, aws: AwsAccess) {
    this.#options = options;
    this.#aws = aws;
    this.template = this.#read();
  }

  /** Deploys now, and whenever a file changes. `onDeploy` runs after each deploy. */
  async start(onDeploy: () => Promise<void>): Promise<void> {
    const { template, folder, print } = this.#options;
    const settings = [template, ...ENV_FILES.map((name) => join(folder, name))];
    const listFolders = (): string[] => this.template.functions.map((one) => one.folder);
    const listInputs = (): string[] =>
      [...this.#deployed.values()].flatMap(({ code }) => code.inputs);
    const roots = [folder, dirname(template)];
    const watcher = watch([template, folder, ...listFolders()], {
      ignoreInitial: true,
      ignored: (path) =>
        /^(?:\.|node_modules$)/.test(basename(path)) &&
        ![...settings, ...roots, ...listFolders()].includes(path),
    });
    watcher.on('error', (error) => print(`cannot watch your files: ${String(error)}`));
    const deploy = async (): Promise<void> => {
      await this.#deploy();
      watcher.add([...listFolders(), ...listInputs()]);
      await onDeploy();
    };
    let isQueued = false;
    watcher.on('all', (_event, path) => {
      if (isQueued || !(SOURCE.test(path) || [...settings, ...listInputs()].includes(path))) return;
      isQueued = true;
      this.#deploying = this.#deploying
        .then(async () => {
          await pause(SETTLE_MS);
          isQueued = false; // a save during the build needs another one
          this.template = this.#read();
          await deploy();
          print('reloaded');
        })
        .catch((error: Error) => print(`${error.message}\nThe previous code keeps running.`));
    });
    await (this.#deploying = once(watcher, 'ready').then(deploy));
  }

  /** Resolves once no deploy is under way, so that no invocation runs old code after a save. */
  async settled(): Promise<void> {
    await this.#deploying;
  }

  /** Resolves to the result as JSON. If the function fails, prints why and rejects. */
  async invoke(id: string, event: unknown, onChunk?: OnChunk): Promise<string> {
    await this.settled();
    try {
      const containers = this.#deployed.get(id)?.containers;
      if (containers) return await containers.invoke(event, onChunk);
      const message = 'It has no code, because its build failed.';
      throw Object.assign(new Error(message), { stack: message });
    } catch (error) {
      this.#report(id, error);
      throw error;
    }
  }

  #report(id: string, error: unknown): void {
    const text = (error instanceof Error && error.stack) || String(error);
    const remedy = ' Add it to the Environment of this function in your template.';
    this.#options.print(
      `${id} failed: ${text.replace(/(?<=DATABASE_URL is not set\.).*/, remedy)}`,
    );
  }

  #read(): Template {
    try {
      return readTemplate(this.#options.template);
    } catch (cause) {
      const reason = cause instanceof Error ? cause.message : String(cause);
      throw new Error(`${this.#options.template} is not a valid template. ${reason}`, { cause });
    }
  }

  async #deploy(): Promise<void> {
    const { folder, env: shell, print } = this.#options;
    const { functions } = this.template;
    const builds = new Map<string, Code | undefined>();
    for (const one of functions) {
      if (builds.has(getBuildKey(one))) continue;
      const code = await build(one, folder).catch((error: Error) => {
        const outcome = this.#deployed.has(one.id) ? '\nThe previous code keeps running.' : '';
        print(`cannot build ${one.id}: ${error.message}${outcome}`);
        return undefined;
      });
      builds.set(getBuildKey(one), code);
    }

    const { profile } = this.#aws;
    const inFiles = readEnvFiles(folder, shell);
    const earlier = this.#deployed;
    this.#deployed = new Map();
    for (const one of functions) {
      const old = earlier.get(one.id);
      // Like a failed deploy, a failed build leaves the old code running. Otherwise jobs would
      // stall.
      const code = builds.get(getBuildKey(one)) ?? old?.code;
      if (code === undefined) continue;
      const endpoint = this.#aws.getEndpoint(one.id);
      const env = toEnvironment(one, { shell, inFiles, profile, endpoint });
      // An unbundled function may also load files that esbuild didn't see.
      const isSame =
        one.esbuild && old && isDeepStrictEqual([one, code, env], [old.one, old.code, old.env]);
      const containers = isSame
        ? old.containers
        : createContainers(one, code, env, (error) => this.#report(one.id, error));
      this.#deployed.set(one.id, { one, code, env, containers });
    }
    for (const [id, { containers }] of earlier)
      if (this.#deployed.get(id)?.containers !== containers) containers.retire();
    this.#warn();
  }

  /** Prints the warnings that are new since the last deploy. */
  #warn(): void {
    const { functions } = this.template;
    const unknown = [...this.#deployed.values()].flatMap(({ one, env }) =>
      Object.keys(one.variables).filter(
        (name) =>
          !(name in env) &&
          one.variables[name] === undefined &&
          !/^LEASEHOLD_(?:SECRETS|AUTH_SECRET)$/.test(name),
      ),
    );
    const warnings = new Set([
      ...listGaps(this.template),
      ...listPackedSecrets(functions),
      ...unknown.map(
        (name) => `only a deploy gives ${name} a value. To use it here, set it in .env`,
      ),
      ...(findWorkers(functions).length > 0
        ? []
        : ['no function of the template runs jobs. Run: npx leasehold init']),
    ]);
    for (const line of warnings) if (!this.#warnings.includes(line)) this.#options.print(line);
    this.#warnings = [...warnings];
  }
}
