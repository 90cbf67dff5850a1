import { useBoard } from '../hooks.ts';
import { Button } from '../parts/parts.tsx';

/** With several databases: says which one is live, and which are down. */
export function FrontNote() {
  const { overview, reload } = useBoard();
  const { live_database: live, databases_left_out: down } = overview.value ?? {};
  return live === undefined ? null : (
    <p class={down ? 'note watch' : 'note'} role="status">
      <span>
        {down && <b>Down and left out: {down.join(', ')}. </b>}
        Live updates, event log and outbox cover only the database “{live}”.{' '}
        <Button class="link" onClick={reload}>
          Refresh all databases
        </Button>
      </span>
    </p>
  );
}
