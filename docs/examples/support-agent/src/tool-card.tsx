import { getToolName, type DynamicToolUIPart, type ToolUIPart } from 'ai';

import type { Order } from './shop.ts';

interface Props {
  part: ToolUIPart | DynamicToolUIPart;
  answer: (response: { id: string; approved: boolean }) => unknown;
}

/** What the page shows for a call of one of the shop's tools. */
export function ToolCard({ part, answer }: Props) {
  const { order, cents = 0 } = (part.input ?? {}) as Partial<Order>;
  const title = getToolName(part) === 'refund' ? `Refund ${cents / 100} € for order` : 'Find order';
  return (
    <>
      <b>{`${title} ${order ?? ''}`}</b>
      {part.state === 'approval-requested' ? (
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
        <span>{describe(part)}</span>
      )}
    </>
  );
}

function describe(part: Props['part']): string {
  if (part.approval?.approved === false) return 'Declined';
  if (part.state === 'output-error') return 'Not done';
  if (part.state !== 'output-available') return 'Waiting …';
  const { item, refunded } = part.output as { item?: string; refunded?: number };
  return item ?? (refunded ? 'Paid' : 'Not done');
}
