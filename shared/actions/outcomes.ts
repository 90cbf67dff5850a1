/** Why a write has left a job unchanged, in the words of the dashboard and the command line. */
export const OUTCOME_TEXTS: Readonly<Record<string, string>> = {
  not_found: 'No job has this id.',
  already_ended: 'The job has already ended.',
  not_pending: 'The job is running or has ended.',
  not_dead: 'The job is not dead, or it is a question, or another person holds it.',
  dedup_key_taken: 'Another live job has the dedup key of this one.',
  undo_pending: 'An undo is not over. Wait for it, or retry the undo if it is stuck.',
  not_undone:
    'It would repeat a pivot, or a step whose undo has not run. Retry without going back that far, or cancel it and add a new job.',
  error_handled:
    'Its parent may have refunded or fallen back. Rerun the parent, or retry with "anyway".',
};
