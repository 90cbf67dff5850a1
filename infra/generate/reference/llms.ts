import { readContents } from '../../site/pages.ts';
import { readIfPresent } from '../source-files.ts';

/** Returns the contents of docs/llms.txt (llmstxt.org). Its links work in the repository, in the package and on the site. */
export function createLlmsText(): string {
  const sections = readContents().map(({ title, pages }) => {
    const lines = pages.map((page) => `- [${page.title}](${page.path}): ${page.topics}\n`);
    return `\n## ${title}\n\n${lines.join('')}`;
  });
  return `# Leasehold

> Durable jobs and workflows for serverless TypeScript, in your own Postgres: on Cloudflare Workers, AWS Lambda, Vercel, Netlify, Supabase or Node. Jobs commit in your transaction, and run at least once. It has checkpointed steps, sagas, cron, AI chats, a transactional outbox, alerts and a dashboard. It has not run on a real cloud yet.

Read [the skill](skills/leasehold/SKILL.md) before you write a job. [The OpenAPI document](reference/openapi.md) has each HTTP call.
${sections.join('')}
## Optional

${listPorts()}`;
}

/** The contents have one entry for moving in. Its page lists the guide for each old system. */
function listPorts(): string {
  const page = readIfPresent('docs/guides/cut-over.md') ?? '';
  return [...page.matchAll(/^- \[(.+?)\]\((coming-from-.+?)\)$/gm)]
    .map(([, title = '', file = '']) => `- [${title}](guides/${file})\n`)
    .join('');
}
