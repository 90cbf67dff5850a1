import { useJob } from 'leasehold/react';
import type { UsedJob, WatchToken } from 'leasehold/react';
import { useEffect, useState } from 'react';
import { createRoot } from 'react-dom/client';

import type { assistant } from './agent.ts';

type Token = WatchToken<typeof assistant>;

function Support() {
  const [token, setToken] = useState<Token>();
  const [problem, setProblem] = useState<Error>();
  // The address holds the id of the job, so a reload continues where it was.
  const reopen = () => getToken(`/api/questions/${location.hash.slice(1)}`);
  useEffect(() => void (location.hash && reopen().then(setToken, setProblem)), []);
  const job = useJob(token, { refresh: reopen });

  const ask = async (form: FormData) => {
    const body = JSON.stringify({ question: form.get('question') });
    setProblem(undefined);
    await getToken('/api/questions', { method: 'POST', body }).then((asked) => {
      location.hash = asked.jobId;
      setToken(asked);
    }, setProblem);
  };

  return (
    <main>
      <h1>Tea shop support</h1>
      <form action={ask}>
        <label htmlFor="question">How can we help?</label>
        <input
          id="question"
          name="question"
          required
          defaultValue="The teapot of order 1042 arrived broken."
        />
        <button>Ask</button>
      </form>
      {job.text && <p id="answer">{job.text}</p>}
      <p role="status">{(problem ?? job.error)?.message ?? (token && describe(job))}</p>
    </main>
  );
}

function describe({ state, waitingFor, progress }: UsedJob): string {
  if (state === 'succeeded') return 'Answered.';
  if (state === 'dead' || state === 'cancelled') return 'Something went wrong. Please ask again.';
  if (waitingFor === 'question') return 'Waiting for a colleague to agree …';
  return `${progress?.text ?? 'Thinking'} …`;
}

async function getToken(url: string, init?: RequestInit): Promise<Token> {
  const response = await fetch(url, init);
  if (!response.ok) throw new Error(`The shop responded with ${response.status}.`);
  return (await response.json()) as Token;
}

createRoot(document.querySelector('#root') as HTMLElement).render(<Support />);
