import { options, render } from 'preact';

import { App } from './app.tsx';
import { mount, startDashboard, theme } from './dashboard-state.ts';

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

const root = document.getElementById('dashboard');
if (root !== null) {
  // This removes the page's own text, which says that the script has not started.
  root.replaceChildren();
  await start(root).catch((error: unknown) => {
    reportError(error);
    const text = `The dashboard could not start. ${error instanceof Error ? error.message : String(error)}`;
    root.replaceChildren(
      Object.assign(document.createElement('p'), {
        className: 'door',
        role: 'alert',
        textContent: text,
      }),
    );
  });
}

/** Starts the dashboard in the browser. It is a single page that calls the API with the session cookie. */
async function start(page: HTMLElement): Promise<void> {
  if (!CSS.supports('color', 'light-dark(red, red)') || !('popover' in page))
    throw new Error('This browser is too old. Use Chrome 123, Firefox 125, Safari 17.5 or later.');
  if (page.dataset['depth'] === '0')
    history.replaceState(null, '', mount.home + location.search + location.hash);
  // Apply the theme before the first request, so that the page does not flash.
  theme.subscribe((name) => document.documentElement.setAttribute('data-theme', name));
  await startDashboard();
  render(<App />, page);
}
