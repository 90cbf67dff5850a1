import type { JobSummary } from '../../../../../shared/jobs/schemas.ts';
import type { Board } from '../../board-state.ts';
import { menuFor } from '../../frame/menu.ts';
import type { IconName } from '../../parts/icon.tsx';
import { PAGE_NAMES, pathTo, queuePath } from '../../router.ts';
import { askResolveGroup } from '../job/dead-actions.ts';
import { askPause, askResume } from '../queue/pause.tsx';

/** A line of the search box. It opens a place, or runs an action. */
export interface Option {
  readonly name: string;
  readonly icon: IconName;
  readonly to?: string;
  readonly run?: () => void;
  readonly job?: JobSummary;
}

const MAX_PER_GROUP = 8;

/** The options whose names contain every word of the text. An exact name comes first. */
export function matching(options: readonly Option[], text: string): readonly Option[] {
  const wanted = text.toLowerCase();
  const isExact = ({ name }: Option): number => Number(name.toLowerCase() === wanted);
  return options
    .filter(({ name }) => wanted.split(/\s+/).every((word) => name.toLowerCase().includes(word)))
    .toSorted((left, right) => isExact(right) - isExact(left))
    .slice(0, MAX_PER_GROUP);
}

export function pageOptions({ session }: Board): readonly Option[] {
  return [
    ...menuFor(session).map(({ page, icon }) => ({
      name: PAGE_NAMES[page],
      icon,
      to: pathTo(page),
    })),
    { name: 'Dead jobs', icon: 'dead', to: pathTo('jobs', { state: 'dead' }) },
  ];
}

export function queueOptions({ overview }: Board): readonly Option[] {
  return (overview.value?.queues ?? []).map(({ name }) => ({
    name,
    icon: 'overview',
    to: queuePath(name),
  }));
}

/** The actions that this person may use. */
export function actionOptions(board: Board): readonly Option[] {
  const options: Option[] = [];
  if (board.may('enqueue')) options.push({ name: 'New job', icon: 'plus', to: pathTo('new-job') });
  if (!board.may('operate')) return options;
  options.push({ name: 'New schedule', icon: 'plus', to: pathTo('schedules', { new: '1' }) });
  for (const { name, paused, dead } of board.overview.value?.queues ?? []) {
    options.push(
      paused === null
        ? { name: `Pause ${name}`, icon: 'pause', run: () => askPause(board, name) }
        : { name: `Resume ${name}`, icon: 'play', run: () => askResume(board, name) },
    );
    if (dead.count > 0)
      options.push({
        name: `Retry the dead jobs of ${name}`,
        icon: 'retry',
        run: () => void askResolveGroup(board, 'retry', { queue: name }),
      });
  }
  return options;
}
