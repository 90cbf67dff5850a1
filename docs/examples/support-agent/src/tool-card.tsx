import { getToolName, type DynamicToolUIPart, type ToolUIPart } from 'ai';

import type { Message } from './tools.ts';
import type { Order } from './shop.ts';

interface Props {
  part: ToolUIPart | DynamicToolUIPart;
  /** Whether it belongs to the last message. Only that can go on. */
  isLast: boolean;
  isBusy: boolean;
  answer: (response: { id: string; approved: boolean }) => unknown;
}

/** What the page shows for a call of one of the shop's tools. */
export function ToolCard({ part, isLast, isBusy, answer }: Props) {
  const { order = '', cents = 0 } = (part.input ?? {}) as Partial<Order>;
  const titles: Record<string, string> = {
    findOrder: `Find order ${order}`,
    refund: `Refund ${cents / 100} € for order ${order}`,
    writeLetter: 'Write a letter',
  };
  return (
    <>
      <b>{titles[getToolName(part)]}</b>
      {part.state === 'approval-requested' && isLast ? (
        [true, false].map((approved) => (
          <button
            key={String(approved)}
            type="button"
            onClick={() => answer({ id: part.approval.id, approved })}
          >
            {approved ? 'Yes' : 'No'}
          </button>
        ))
      ) : (
        <span>{describe(part, isLast && isBusy)}</span>
      )}
    </>
  );
}

function describe(part: Props['part'], isRunning: boolean): string {
  if (part.approval?.approved === false) return 'Declined';
  if (part.state === 'output-error' || part.state === 'approval-requested') return 'Not done';
  if (part.state === 'approval-responded' && !isRunning) return 'Approved';
  if (part.state !== 'output-available') return isRunning ? 'Waiting …' : 'Stopped';
  const { item, refunded } = part.output as { item?: string; refunded?: number };
  return item ?? (refunded ? 'Paid' : 'Not done');
}

/** The side panel, with the latest letter of the tool `writeLetter`. */
export function Letter({ messages }: { messages: Message[] }) {
  const letter = messages
    .flatMap(({ parts }) => parts)
    .findLast((part) => part.type === 'data-letter');
  return (
    letter && (
      <details key={letter.id} open>
        <summary>{letter.data.subject}</summary>
        <p>{letter.data.text}</p>
      </details>
    )
  );
}
