import type { ApiInput } from '../../../../../shared/client/connection.ts';
import { createIds } from '../../../../../shared/lib/web-ports.ts';
import type { ScheduleAnswer } from '../../../../../shared/schedules/api.ts';
import type { Board } from '../../board-state.ts';
import { JOB_OPTIONS } from '../../parts/job-options.ts';
import { jobPath, pathTo } from '../../router.ts';

export function askSwitch(
  board: Board,
  { name, type, paused }: ScheduleAnswer,
  done: () => void,
): void {
  board.ask({
    title: `${paused ? 'Resume' : 'Pause'} ${name}?`,
    effect: paused
      ? `It adds jobs of type ${type} again. Times during the pause are skipped.`
      : 'It adds no jobs until you resume it. Jobs that it has already added still run.',
    confirm: paused ? 'Resume the schedule' : 'Pause the schedule',
    async run() {
      await board.call(paused ? 'resumeSchedule' : 'pauseSchedule', { name });
      done();
      return `${name} ${paused ? 'resumed' : 'paused'}.`;
    },
  });
}

export function askRun(board: Board, schedule: ScheduleAnswer): void {
  // A second try after a lost response sends the same id and job, so it adds no second job.
  const id = createIds({ now: () => board.clock.peek() }).uuidv7();
  const request = { id, ...toJob(schedule, board.clock.peek()) };
  board.ask({
    title: `Run ${schedule.name} now?`,
    effect: `This adds one ${schedule.type} job with the saved payload, even if an earlier one is still running. The timetable stays the same.`,
    confirm: 'Add the job',
    async run() {
      const job = await board.call('enqueueJob', request);
      board.go(jobPath(job.id));
      return job.id === id ? 'Job added.' : 'This job has the same dedup key, so no job was added.';
    },
  });
}

/** The job that the schedule would add at this time. */
function toJob(schedule: ScheduleAnswer, atMs: number): ApiInput<'enqueueJob'> {
  const { name, queue, type, payload } = schedule;
  const options = Object.entries(schedule).filter(
    ([key, value]) => key in JOB_OPTIONS && value !== null,
  );
  const headers = { ...schedule.headers, schedule: name, slot_at: new Date(atMs).toISOString() };
  return { ...Object.fromEntries(options), queue, type, payload, headers };
}

export function askDelete(board: Board, { name }: ScheduleAnswer, done: () => void): void {
  board.ask({
    title: `Delete ${name}?`,
    effect: 'You cannot undo this. Jobs that it has already added still run.',
    confirm: 'Delete the schedule',
    danger: true,
    async run() {
      await board.call('deleteSchedule', { name });
      board.go(pathTo('schedules'), 'replace');
      done();
      return `${name} deleted.`;
    },
  });
}
