/** Stores this checkout as the previous release of the upgrade proof. `npm version` runs it. */
import { packCheckout } from './pack-checkout.ts';
import { writeArchive } from './previous-release.ts';

writeArchive(await packCheckout());
