import { setTimeout } from 'node:timers/promises';
import type { TextStreamPart, ToolSet } from 'ai';

/** A transform for `streamText` that hides "secret" in words and in results of tools. It takes `delayMs` for each of these. */
export function redact(delayMs = 0) {
  return <Tools extends ToolSet>() =>
    new TransformStream<TextStreamPart<Tools>, TextStreamPart<Tools>>({
      async transform(part, controller) {
        if (part.type !== 'text-delta' && part.type !== 'tool-result')
          return controller.enqueue(part);
        await setTimeout(delayMs);
        controller.enqueue(
          JSON.parse(JSON.stringify(part).replaceAll('secret', '***')) as typeof part,
        );
      },
    });
}
