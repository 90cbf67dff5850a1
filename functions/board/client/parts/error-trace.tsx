import { readError } from '../../../../shared/jobs/read-error.ts';
import { plural } from './format.ts';
import { JsonTree } from './json-tree.tsx';

/** An error like a stack trace: the message, the frames of the app, and the causes. Other frames are folded. */
export function ErrorTrace({ error }: { readonly error: unknown }) {
  const { title, problems, stack, causes, details } = readError(error);
  const lines = (texts: readonly string[]) => texts.map((text) => <p class="trace-line">{text}</p>);
  return (
    <>
      <div class="tree trace">
        <p>
          <b>{title}</b>
        </p>
        {lines(problems)}
        {stack.map(({ isApp, frames }) =>
          isApp ? (
            lines(frames)
          ) : (
            <details class="quiet">
              <summary>{plural(frames.length, 'frame')} in packages and the runtime</summary>
              {lines(frames)}
            </details>
          ),
        )}
        {causes.map((cause) => (
          <p>
            <b>Caused by:</b> {cause}
          </p>
        ))}
      </div>
      {Object.keys(details).length > 0 && <JsonTree value={details} />}
    </>
  );
}
