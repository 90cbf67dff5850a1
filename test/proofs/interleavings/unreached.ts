/** The routines with gaps that no scene reaches, each with the reason why it needs none. */
export const UNREACHED: readonly { routines: readonly string[]; reason: string }[] = [
  {
    routines: ['add_first_rows', 'begin_grant'],
    reason: 'They run under the lock of the migrations, which test/engine/migrations/ races.',
  },
  {
    routines: ['add_jobs'],
    reason:
      "Its only gap is in the check of a caller's role. The routines that it calls are raced.",
  },
  {
    routines: ['adopt'],
    reason: 'It runs on a copy of a database, in which no app may run jobs until it has finished.',
  },
  {
    routines: ['confirm_captured_events'],
    reason:
      "It needs a replication slot, which can't be restored between two races. The tests of change data capture have a real one.",
  },
  {
    routines: ['is_from_newer_build', 'is_running'],
    reason: 'Each is one statement that changes nothing.',
  },
  {
    routines: ['is_unlocked'],
    reason: 'It is one statement that changes nothing, and its answer is only a hint.',
  },
  {
    routines: ['renumber_step'],
    reason: "It is one statement on a step's row, under the lock of its job.",
  },
  {
    routines: ['require_current_row'],
    reason: 'It only acts in a transaction with one snapshot, which has no gaps.',
  },
  {
    routines: ['set_step_usage'],
    reason: "It is one statement on a job's row, under that row's lock, in a job with 100 steps.",
  },
  {
    routines: ['shrink_maintenance_page'],
    reason:
      'It is one statement, which only runs after a statement timeout, and changes the size of a batch.',
  },
];
