// ../main.ts writes the pages and the sidebar to dist/pages, and then starts VitePress.
import sidebar from '../dist/pages/sidebar.json';
import { toSlug } from '../markdown.ts';

/** A table keeps its columns on a phone if all its cells fit in this many characters, as in a table of numbers. */
const SHORT_CELL = 35;

export default {
  title: 'Leasehold',
  description: 'Durable jobs and workflows for serverless TypeScript, in your own Postgres.',
  lang: 'en',
  srcDir: 'dist/pages',
  outDir: 'dist/site',
  cacheDir: 'dist/cache',
  metaChunk: true,
  ignoreDeadLinks: 'localhostLinks',
  transformHead: ({ siteData }) => [['link', { rel: 'icon', href: `${siteData.base}logo.svg` }]],
  // Give these pages the full width, because they have wide tables.
  transformPageData: ({ relativePath, frontmatter }) => {
    if (/^(?:compare|reference\/hosts|benchmarks\/index)/.test(relativePath))
      frontmatter.aside = false;
  },
  // Raise the warning limit for the search index, which is large but only loads on first use.
  vite: { build: { chunkSizeWarningLimit: 3000 } },
  markdown: {
    anchor: { slugify: toSlug },
    theme: { light: 'github-light-high-contrast', dark: 'github-dark-high-contrast' },
    config: (md) => {
      md.core.ruler.push('label-cells', labelCells);
      // Add `v-pre`, so that Vue doesn't treat `{{ … }}` in inline code as a template expression.
      md.renderer.rules.code_inline = (tokens, at) =>
        `<code v-pre>${md.utils.escapeHtml(tokens[at].content)}</code>`;
    },
  },
  themeConfig: {
    logo: '/logo.svg',
    nav: [
      { text: 'Start', link: '/start' },
      { text: 'All pages', link: '/contents' },
      { text: 'Examples', link: '/examples/' },
      { text: 'Compare', link: '/compare' },
      { text: 'Benchmarks', link: '/benchmarks/' },
    ],
    sidebar,
    search: {
      provider: 'local',
      options: { miniSearch: { searchOptions: { boostDocument, processTerm: addPlural } } },
    },
  },
};

/**
 * Ranks search results with guides first, then other user docs, and finally HTTP calls, examples and contributor docs. A match at
 * the top of a page counts double. This function must be self-contained, because VitePress serializes it for the browser.
 */
function boostDocument(id, _term, { titles }) {
  const top = titles.length === 0 ? 2 : 1;
  if (/\/guides\/(?!coming-from)/.test(id)) return 2 * top;
  return /\/(?:guides\/|run\/|reference\/|start|concepts|compare|limitations)/.test(id) ? top : 0.2;
}

/** Adds a term's plural, so that "retry" finds "Retries". Must be self-contained, because it is serialized for the browser. */
function addPlural(term) {
  const word = term.toLowerCase();
  if (word.length < 3 || word.endsWith('s')) return word;
  return [word, `${word.replace(/(?<=[^aeou])y$/, 'ie')}s`];
}

/** Labels each cell in a text-heavy table with its column title, so that style.css can stack the cells on a phone. */
function labelCells({ tokens }) {
  let titles = [];
  let cells = [];
  for (const [at, token] of tokens.entries()) {
    const text = tokens[at + 1]?.children?.map(({ content }) => content).join('');
    if (token.type === 'table_open') [titles, cells] = [[], []];
    if (token.type === 'th_open') titles.push(text);
    if (token.type === 'td_open') cells.push({ token, text });
    if (token.type === 'table_close' && cells.some((cell) => cell.text.length > SHORT_CELL))
      cells.forEach((cell, index) =>
        cell.token.attrSet('data-label', titles[index % titles.length]),
      );
  }
}
