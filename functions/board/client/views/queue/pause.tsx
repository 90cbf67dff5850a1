import type { Board } from '../../board-state.ts';
import { useBoard } from '../../hooks.ts';
import { Button } from '../../parts/parts.tsx';
import { describe } from '../../problem.ts';
import { omitEmpty, queuePath } from '../../router.ts';
import type { QueueHealth } from '../../wire.ts';

/** Pauses or resumes a queue. It renders nothing for people who may not. */
export function PauseButton(props: {
  readonly queue: Pick<QueueHealth, 'name' | 'paused'>;
  readonly class: string;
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
      {verb}
    </Button>
  );
}

export function askPause({ asked, api }: Board, queue: string): void {
  asked.set({
    title: `Pause ${queue}?`,
    effect: 'No new jobs start until you resume. Running jobs finish.',
    confirm: `Pause ${queue}`,
    fields: [{ name: 'reason', label: 'Reason', hint: 'Everyone who opens this queue sees it.' }],
    async run({ reason }) {
      await api.send('POST', `/v1${queuePath(queue)}/pause`, omitEmpty({ reason }));
      return `${queue} is paused.`;
    },
  });
}

export function resume({ api, notify }: Board, queue: string): void {
  api.send('POST', `/v1${queuePath(queue)}/resume`, {}).then(
    () => notify(`${queue} resumed.`),
    (error: unknown) => notify(describe(error).what, true),
  );
}
