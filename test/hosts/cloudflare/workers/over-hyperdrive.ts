/** A Worker of an app that uses any Postgres. It runs the statement that it receives. */
import { hyperdrive } from '../../../../functions/platforms/cloudflare/hyperdrive.ts';
import type { SqlValue } from '../../../../shared/lib/ports.ts';

interface Env {
  readonly HYPERDRIVE: Hyperdrive;
}

export default {
  async fetch(request, env): Promise<Response> {
    const { text, values } = await request.json<{ text: string; values: SqlValue[] }>();
    return Response.json(await hyperdrive(env.HYPERDRIVE).query(text, values));
  },
} satisfies ExportedHandler<Env>;
