/** Declares the only Next.js API that we use, so that this repository doesn't have to install Next.js. */
declare module 'next/server.js' {
  export function after(task: Promise<unknown>): void;
}
