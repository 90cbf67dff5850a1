/** `leasehold/aws-scheduler`: uses EventBridge Scheduler to wake Lambda for delayed jobs, so that the database can sleep. */
export { scheduler } from '../platforms/aws/extensions/scheduler.ts';
export type { SchedulerOptions } from '../platforms/aws/extensions/scheduler.ts';
export type { LambdaExtension } from '../platforms/aws/settings.ts';
