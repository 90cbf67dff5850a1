/** The old and new values of a change: how they read, and how to set them back. */
import type { Change } from '../../../../../shared/history/api.ts';
import type { Board } from '../../board-state.ts';
import { dayText, minuteText } from '../../parts/calendar.ts';
import { describeValue, type Fields } from '../../parts/form.tsx';
import { sentence } from '../../parts/format.ts';
import { Problem } from '../../problem.ts';
import { SETTINGS } from '../queue/settings.tsx';
import { SCHEDULE_FIELDS } from '../schedules/schedule-fields.tsx';

type Field = Change['fields'][number];
type Values = Readonly<Record<string, unknown>>;

/** The log does not keep the values of payloads and headers. */
export function isLogged(field: Field): boolean {
  return field.old !== null || field.new !== null;
}

export function describeField({ type, schedule }: Change, field: Field) {
  const { name } = field;
  const described = (label: string, words: (value: unknown) => string) => ({
    label,
    old: words(field.old),
    new: words(field.new),
  });
  const specs: Fields = type === 'configured' ? SETTINGS : schedule ? SCHEDULE_FIELDS : {};
  const spec = specs[name];
  if (spec) return described(spec.label, (value) => describeValue(spec, value));
  return name.endsWith('_at')
    ? described('Run at', (at) => `${dayText(plain(at))} ${minuteText(plain(at))}`)
    : described(sentence(name), (value) => plain(value ?? 'None'));
}

function plain(value: unknown): string {
  return typeof value === 'string' ? value : JSON.stringify(value);
}

export function canSetBack({ type, fields }: Change): boolean {
  return (
    (type === 'configured' || type === 'schedule_edited') &&
    fields.length > 0 &&
    fields.every(isLogged)
  );
}

export function askSetBack(board: Board, change: Change, done: () => void): void {
  const { schedule, queue, fields } = change;
  board.ask({
    title: `Set ${schedule ?? queue} back?`,
    effect: fields
      .map((field) => describeField(change, field))
      .map((texts) => `${texts.label} ${texts.new} → ${texts.old}.`)
      .join(' '),
    confirm: 'Set back',
    async run() {
      const values: Values = await (schedule
        ? board.call('getSchedule', { name: schedule })
        : board.call('getQueue', { queue }));
      if (fields.some((field) => plain(values[field.name]) !== plain(field.new))) {
        throw new Problem('These settings have changed again since then. Nothing was set back.');
      }
      const old = Object.fromEntries(fields.map((field) => [field.name, field.old]));
      await (schedule
        ? board.call('editSchedule', { ...old, name: schedule })
        : board.call('putQueue', { ...old, queue }));
      done();
      return `${schedule ?? queue} is set back.`;
    },
  });
}
