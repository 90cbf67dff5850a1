import { options, render } from 'preact';

import { App } from './app.tsx';
import { createBoard } from './board-state.ts';
import { stored } from './parts/stored.ts';
import { readSession } from './session.ts';

const DIRECTION_MARKS = /[\u061c\u200e\u200f\u202a-\u202e\u2066-\u2069]/g;

// Show characters that change the direction of text by their code: with U+202E in front, "0001" would read "1000". The data
// stays as it is, so forms and "Copy" keep the real value.
const nextHook = options.vnode?.bind(options);
options.vnode = (vnode) => {
  // The props of a text node are its text.
  if (typeof vnode.props === 'string') Object.assign(vnode, { props: showMarks(vnode.props) });
  nextHook?.(vnode);
};

function showMarks(text: string): string {
  return text.replaceAll(
    DIRECTION_MARKS,
    (mark) => `\\u${mark.charCodeAt(0).toString(16).padStart(4, '0')}`,
  );
}

/** Starts the board in the browser. It is a single page that calls the API with the session cookie. */
const root = document.getElementById('board');
if (root !== null) {
  const { board = '', api = '' } = root.dataset;
  const mount = { board, api };
  // Apply the theme before the first request, so that the page does not flash.
  const theme = stored('theme');
  theme.subscribe((name) => document.documentElement.setAttribute('data-theme', name));
  render(<App board={createBoard(await readSession(mount), mount, theme)} />, root);
}
