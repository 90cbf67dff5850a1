import { render } from 'hono/jsx/dom';

import { App } from './app.tsx';
import { createBoard } from './board-state.ts';
import { stored } from './parts/stored.ts';
import { readSession } from './session.ts';

/** Starts the board in the browser. It is a single page that calls the API with the session cookie. */
const root = document.getElementById('board');
if (root !== null) {
  const { board = '', api = '' } = root.dataset;
  const mount = { board, api };
  // Apply the theme before the first request, so that the page does not flash.
  const theme = stored('theme');
  const applyTheme = (): void => document.documentElement.setAttribute('data-theme', theme.get());
  applyTheme();
  theme.watch(applyTheme);
  render(<App board={createBoard(await readSession(mount), mount, theme)} />, root);
}
