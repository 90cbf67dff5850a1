import { options, render } from 'preact';

import { App } from './app.tsx';
import { mount, startDashboard, theme } from './dashboard-state.ts';
import { keepTakenJobs } from './views/queue/taken-jobs.ts';

const DIRECTION_MARKS = /[\u061c\u200e\u200f\u202a-\u202e\u2066-\u2069]/g;

// Render bidirectional control characters as escape sequences. Otherwise, "0001" preceded by U+202E would look like "1000". This
// only affects the display, so forms and "Copy" still use the real value.
const nextHook = options.vnode?.bind(options);
options.vnode = (vnode) => {
  // For a text node, Preact stores the text in `props`.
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
  // Remove the fallback message, which says that the script hasn't started.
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

/** Starts the dashboard in the browser. It is a single-page app that calls the API with the session cookie. */
async function start(page: HTMLElement): Promise<void> {
  if (!CSS.supports('color', 'light-dark(red, red)') || !('popover' in page))
    throw new Error('This browser is too old. Use Chrome 123, Firefox 125, Safari 17.5 or later.');
  if (page.dataset['depth'] === '0')
    history.replaceState(null, '', mount.home + location.search + location.hash);
  // Apply the theme before the first request, so that the page does not flash.
  theme.subscribe((name) => document.documentElement.setAttribute('data-theme', name));
  await startDashboard();
  keepTakenJobs();
  render(<App />, page);
}
