/** For `installAgent`: in place of the chat, one job with `durable(ctx)`, and a page that watches it with `useJob`. */
export const PLAIN_AGENT = {
  'src/chat.ts': `
    import { isStepCount, streamText } from 'ai';
    import { Hono } from 'hono';
    import { defineJob } from 'leasehold';
    import { durable } from 'leasehold/ai';
    import { chooseModel } from './model.ts';
    import { tools } from './tools.ts';

    const job = defineJob({
      type: 'support.answer',
      timeout: '10 min',
      lease: '10 s',
      run: async (_job, ctx) => {
        const ai = durable(ctx);
        return await streamText({
          model: ai.model(chooseModel(ctx.env)),
          tools: ai.tools(tools, { ask: ['refund'] }),
          prompt: 'The teapot arrived broken.',
          stopWhen: isStepCount(10),
        }).text;
      },
    });
    export const chat = { job };
    export const createRoutes = (jobs) =>
      new Hono().post('/api/questions', async (c) => c.json(await jobs.watchToken(await jobs.enqueue(job))));`,
  'src/page.tsx': `
    import { useJob } from 'leasehold/react';
    import { useState } from 'react';
    import { createRoot } from 'react-dom/client';

    function Page() {
      const [token, setToken] = useState(() => sessionStorage.token && JSON.parse(sessionStorage.token));
      const { text, state, waitingFor } = useJob(token);
      const ask = async () => {
        sessionStorage.token = await (await fetch('/api/questions', { method: 'POST' })).text();
        setToken(JSON.parse(sessionStorage.token));
      };
      return <><button onClick={ask}>Ask</button><p id="answer">{text}</p><p role="status">{waitingFor ?? state}</p></>;
    }
    createRoot(document.querySelector('#root')).render(<Page />);`,
};
