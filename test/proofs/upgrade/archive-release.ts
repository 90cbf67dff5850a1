/**
 * Stores this checkout as the previous release of the upgrade proof.
 *
 * Usage, on the commit of a release: `node test/proofs/upgrade/archive-release.ts`. Then commit the archive.
 */
import { packCheckout } from './pack-checkout.ts';
import { writeArchive } from './previous-release.ts';

writeArchive(await packCheckout());
