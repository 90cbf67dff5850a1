/** Builds the package, and prepares its pages. After `npm pack`, `links.ts` restores them. */
import { readManifest, ROOT } from '../dev/state-folder.ts';
import { replaceLinks, restoreLinks } from './links.ts';

// An earlier `npm pack` may have been killed.
restoreLinks(ROOT);
await import('./build.ts');
replaceLinks(ROOT, readManifest());
