/** The only part of Next.js that we use. So this repository needs no copy of it. */
declare module 'next/server.js' {
  export function after(task: Promise<unknown>): void;
}
