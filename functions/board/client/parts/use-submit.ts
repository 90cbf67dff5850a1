import { useRef, useState } from 'preact/hooks';

import { describe } from '../problem.ts';

/** Submits a form once at a time. `problem` says why the last try failed. */
export function useSubmit(send: () => Promise<void>): {
  readonly problem: string;
  readonly submit: (event: Event) => void;
} {
  const busy = useRef(false);
  const [problem, setProblem] = useState('');
  const submit = (event: Event): void => {
    event.preventDefault();
    if (busy.current) return;
    busy.current = true;
    setProblem('');
    void send()
      .catch((error: unknown) => setProblem(describe(error).what))
      .finally(() => (busy.current = false));
  };
  return { problem, submit };
}
