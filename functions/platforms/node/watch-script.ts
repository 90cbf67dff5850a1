/** Returns true if an npm script restarts the server on every edit. We treat that as a dev script, regardless of its name. */
export function isWatchScript(script = ''): boolean {
  return /\b(?:(?:nest|node|bun|tsx) [^&|;]*--watch|tsx watch|nodemon|ts-node-dev)\b/.test(script);
}
