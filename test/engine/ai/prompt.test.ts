import type { UIMessage } from 'ai';
import { expect, test } from 'vitest';

import { toPrompt } from '../../../functions/ai/messages.ts';

const DEAD = { ended: 'dead' };
const say = (role: UIMessage['role'], metadata?: object): UIMessage => ({
  id: 'm',
  role,
  metadata,
  parts: [{ type: 'text', text: 'Hi' }],
});

test.each([
  ['ok ok', true],
  ['ok dead', false],
  ['ok dead dead ok', true],
  ['ok dead ok dead ok ok', false],
])('after the turns %s, the model gets the first attachment: %s', async (turns, isSent) => {
  // The metadata of a user's message says nothing of a turn.
  const history = turns
    .split(' ')
    .flatMap((turn) => [say('user', DEAD), say('assistant', turn === 'dead' ? DEAD : {})]);
  history[0]?.parts.push({
    type: 'file',
    mediaType: 'image/png',
    url: 'https://files.example/a.png',
  });
  expect(JSON.stringify(await toPrompt([...history, say('user')])).includes('a.png')).toBe(isSent);
});
