import type { RunnerTask } from 'vitest';
import type { Reporter, TestModule } from 'vitest/node';

/**
 * Vitest reports a test as skipped if it belongs to another group, or if `-t` doesn't match it.
 * This reporter comes first, and removes those tests, so that the others count only real skips.
 */
export default class OwnGroupReporter implements Reporter {
  onTestModuleEnd(module: TestModule): void {
    const { tagsFilter = [], testNamePattern } = module.project.config;
    const pattern = testNamePattern ?? module.project.vitest.config.testNamePattern;
    // The filters of `vitest.config.ts` have the form `slow && !release`.
    const terms = tagsFilter.flatMap((filter) => filter.split(' && '));
    const isWanted = ({ tags = [], fullTestName = '' }: RunnerTask): boolean =>
      terms.every((term) => tags.includes(term.replace('!', '')) !== term.startsWith('!')) &&
      (pattern?.test(fullTestName) ?? true);
    const prune = (tasks: RunnerTask[]): RunnerTask[] =>
      tasks.filter((task) => {
        if (task.type === 'test') return task.mode !== 'skip' || isWanted(task);
        task.tasks = prune(task.tasks);
        return task.tasks.length > 0 || task.result?.state === 'fail';
      });
    const { task } = module as unknown as { task: { tasks: RunnerTask[] } };
    task.tasks = prune(task.tasks);
  }
}
