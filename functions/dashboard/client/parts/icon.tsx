/**
 * Each icon is either SVG path data or a function that returns JSX. We use functions because a JSX element can only be rendered
 * in one place at a time.
 */
const SHAPES = {
  search: `${circle(7, 7, 4.6)}M10.5 10.5l3.3 3.3`,
  overview: 'M2.5 13.5V9.2M6.2 13.5v-8M9.8 13.5V8M13.5 13.5v-11',
  errors: 'M5.6 2.2h4.8l3.4 3.4v4.8l-3.4 3.4H5.6l-3.4-3.4V5.6zM8 5.2v3.2M8 10.9v.1',
  jobs: 'M2.5 4h11M2.5 8h11M2.5 12h7',
  person: `${circle(8, 5.2, 2.7)}M2.8 13.8c.5-3 2.5-4.3 5.2-4.3s4.7 1.3 5.2 4.3`,
  board: 'M2.5 2.8h4.4v10.4H2.5zM9.1 2.8h4.4v6.4H9.1z',
  schedules: `${circle(8, 8, 6)}M8 4.6V8l2.4 1.6`,
  limits: 'M3.4 13a6 6 0 1 1 9.2 0M8 9.4l2.6-3',
  workers: 'M2.5 2.8h11v4.2h-11zM2.5 9h11v4.2h-11zM5 4.9h.1M5 11.1h.1',
  outbox:
    'M2 9.4h3.3l.9 2h3.6l.9-2H14M2 9.4v3.1c0 .7.5 1.2 1.2 1.2h9.6c.7 0 1.2-.5 1.2-1.2V9.4M8 7.2V2M5.7 4.2 8 2l2.3 2.2',
  history: 'M2.3 8.3a5.7 5.7 0 1 0 1.6-4.2L2.4 5.6M2.4 2.4v3.2h3.2M8 5v3.2l2.2 1.3',
  more: () => <path d="M3.2 8h.1M8 8h.1M12.8 8h.1" stroke-width="2.4" />,
  pin: 'M5.4 2.4h5.2M6.2 2.4v4L4 9.2h8L9.8 6.4v-4M8 9.2v4.6',
  system: () => (
    <>
      <circle cx="8" cy="8" r="5.6" />
      <path class="solid" d="M8 2.4a5.6 5.6 0 0 1 0 11.2z" />
    </>
  ),
  sun: `${circle(8, 8, 2.8)}M8 1.6v1.2M8 13.2v1.2M1.6 8h1.2M13.2 8h1.2M3.5 3.5l.8.8M11.7 11.7l.8.8M12.5 3.5l-.8.8M4.3 11.7l-.8.8`,
  moon: 'M13.4 9.6A5.7 5.7 0 0 1 6.4 2.6a5.7 5.7 0 1 0 7 7z',
  dead: () => cutOut(circle(8, 8, 6.2), 'm5.9 5.9 4.2 4.2M10.1 5.9l-4.2 4.2'),
  retry: 'M13.6 8a5.6 5.6 0 1 1-1.7-4l1.7 1.6M13.6 2.3v3.3h-3.3',
  retrying: 'M12.9 8a4.9 4.9 0 1 1-1.5-3.5l1.5 1.4M12.9 3v2.9H10',
  late: () => cutOut('M8 1.9 14.6 13.6H1.4z', 'M8 6v3.4M8 11.4v.1'),
  send: 'M13.8 2.2 7.2 8.8M13.8 2.2 9.6 13.8 7.2 8.8 2.2 6.4z',
  copy: () => (
    <>
      <rect x="5.6" y="5.6" width="8" height="8" rx="1.6" />
      <path d="M10.4 3.2c0-.6-.5-1-1-1H3.3c-.6 0-1 .4-1 1v6.1c0 .6.4 1 1 1" />
    </>
  ),
  link: 'M6.6 9.4a2.6 2.6 0 0 0 3.8.2l2.3-2.3a2.7 2.7 0 0 0-3.8-3.8l-.9.9M9.4 6.6a2.6 2.6 0 0 0-3.8-.2L3.3 8.7a2.7 2.7 0 0 0 3.8 3.8l.9-.9',
  plus: 'M8 3v10M3 8h10',
  close: 'm4 4 8 8M12 4l-8 8',
  running: () => (
    <>
      <circle cx="8" cy="8" r="5.4" opacity=".3" />
      <path d="M8 2.6a5.4 5.4 0 0 1 3.8 9.2" stroke-width="2.2" />
    </>
  ),
  waiting: () => <circle cx="8" cy="8" r="5.4" />,
  done: 'M3.4 8.5 6.6 11.6 12.6 4.8',
  ask: () =>
    cutOut(
      'M3.8 2.2h8.4c1 0 1.8.8 1.8 1.8v5.4c0 1-.8 1.8-1.8 1.8H8.4L5 14.2v-3H3.8c-1 0-1.8-.8-1.8-1.8V4c0-1 .8-1.8 1.8-1.8z',
      'M6.5 5.4c.2-.8.8-1.2 1.5-1.2.9 0 1.5.5 1.5 1.2 0 1-1.4 1-1.4 2M8 9.2v.1',
    ),
  later: () => (
    <>
      <circle cx="8" cy="8" r="5.4" stroke-dasharray="2 2.25" />
      <path d="M8 5.4V8l1.7 1.1" />
    </>
  ),
  off: `${circle(8, 8, 5.4)}M4.3 4.3l7.4 7.4`,
  paused: () => cutOut(circle(8, 8, 6.2), 'M6.4 5.8v4.4M9.6 5.8v4.4'),
  play: 'M5 3.2v9.6L12.6 8z',
  pause: 'M5.6 3.6v8.8M10.4 3.6v8.8',
  back: 'M9.8 3.4 5.2 8l4.6 4.6',
};

export type IconName = keyof typeof SHAPES;

/** Renders an icon. Icons are hidden from screen readers, so always add a text label. */
export function Icon({ name }: { readonly name: IconName }) {
  const shape = SHAPES[name];
  return (
    <svg key={name} class="icon" viewBox="0 0 16 16" aria-hidden="true">
      {typeof shape === 'string' ? <path d={shape} /> : shape()}
    </svg>
  );
}

function circle(x: number, y: number, radius: number): string {
  const half = `a${radius} ${radius} 0 0 0`;
  return `M${x - radius} ${y}${half} ${2 * radius} 0${half} ${-2 * radius} 0z`;
}

/** Draws a filled shape with a symbol on top in the background colour. */
function cutOut(shape: string, sign: string) {
  return [<path class="solid" d={shape} />, <path class="cut" d={sign} />];
}
