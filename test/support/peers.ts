/** Finds the programs that `.ci/install-peers` has put into the folder `TEST_PEERS`. */
import { existsSync } from 'node:fs';
import { resolve } from 'node:path';

type Peer = 'sam' | 'cfn-lint' | 'kafka' | 'debezium' | 'clients';

const FOLDER = process.env['TEST_PEERS'];

/** Tests that need a program are skipped without it. */
export function hasPeer(name: Peer): boolean {
  return FOLDER !== undefined && existsSync(resolve(FOLDER, name));
}

/** The folder of a program: a virtual environment of Python, or a folder of jars. */
export function findPeer(name: Peer): string {
  if (FOLDER !== undefined && hasPeer(name)) return resolve(FOLDER, name);
  throw new Error(`Run ".ci/install-peers <folder> ${name}", and set TEST_PEERS to that folder.`);
}
