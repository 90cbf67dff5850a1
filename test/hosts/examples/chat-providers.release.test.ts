/** The pairs of host and provider that support-agent.release.test.ts leaves out. */
import { testChat } from './support/chat-suite.ts';

testChat([
  ['workerd', 'OpenAI'],
  ['Node', 'Anthropic'],
]);
