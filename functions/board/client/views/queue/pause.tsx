import type { QueueOverview } from '../../../../../shared/queues/schemas.ts';
import type { Board } from '../../board-state.ts';
import { useBoard } from '../../hooks.ts';
import { Icon } from '../../parts/icon.tsx';
import { Button } from '../../parts/parts.tsx';
import { describe } from '../../problem.ts';

/** Pauses or resumes a queue. It renders nothing for people who may not. */
export function PauseButton(props: {
  readonly queue: Pick<QueueOverview, 'name' | 'paused'>;
  readonly class: string;
  /** An icon instead of the word. */
  readonly compact?: boolean;
}) {
  const board = useBoard();
  const { name, paused } = props.queue;
  if (!board.may('operate')) return null;
  const verb = paused ? 'Resume' : 'Pause';
  return (
    <Button
      class={props.class}
      label={`${verb} ${name}`}
      onClick={() => (paused ? resume : askPause)(board, name)}
    >
      {props.compact ? <Icon name={paused ? 'play' : 'pause'} /> : verb}
    </Button>
  );
}

export function askPause({ ask, call }: Board, queue: string): void {
  ask({
    title: `Pause ${queue}?`,
    effect: 'No new jobs start until you resume. Running jobs finish.',
    confirm: `Pause ${queue}`,
    fields: [{ name: 'reason', label: 'Reason', hint: 'Everyone who opens this queue sees it.' }],
    async run({ reason }) {
      await call('pauseQueue', { queue, reason: reason || undefined });
      return `${queue} is paused.`;
    },
  });
}

/** The search box asks first, because Enter after "res" may have been meant for `image.resize`. */
export function askResume(board: Board, queue: string): void {
  board.ask({
    title: `Resume ${queue}?`,
    effect: 'Its waiting jobs can start at once.',
    confirm: `Resume ${queue}`,
    run: () => sendResume(board, queue),
  });
}

function resume(board: Board, queue: string): void {
  sendResume(board, queue).then(board.notify, (error: unknown) =>
    board.notify(describe(error).what, true),
  );
}

async function sendResume({ call }: Board, queue: string): Promise<string> {
  await call('resumeQueue', { queue });
  return `${queue} resumed.`;
}
