// ../main.ts writes the pages and the sidebar to dist/pages, and then starts VitePress.
import sidebar from '../dist/pages/sidebar.json';
import { toSlug } from '../markdown.ts';

/** In characters. A table with no longer cell, such as one of numbers, keeps its columns on a phone. */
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
  // These pages need their width for tables.
  transformPageData: ({ relativePath, frontmatter }) => {
    if (/^(?:compare|reference\/hosts|benchmarks\/index)/.test(relativePath))
      frontmatter.aside = false;
  },
  // The index of the search is large, and loads on first use.
  vite: { build: { chunkSizeWarningLimit: 3000 } },
  markdown: {
    anchor: { slugify: toSlug },
    theme: { light: 'github-light-high-contrast', dark: 'github-dark-high-contrast' },
    config: (md) => {
      md.core.ruler.push('label-cells', labelCells);
      // Vue would take `{{ … }}` in code for a template.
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
 * Ranks guides first, then the other pages for users, and last HTTP calls, examples and the project's own pages. The top of a page
 * counts double. VitePress sends this function to the browser as text, so it can use nothing outside of itself.
 */
function boostDocument(id, _term, { titles }) {
  const top = titles.length === 0 ? 2 : 1;
  if (/\/guides\/(?!coming-from)/.test(id)) return 2 * top;
  return /\/(?:guides\/|run\/|reference\/|start|concepts|compare|limitations)/.test(id) ? top : 0.2;
}

/** People search for "retry", and the page is called "Retries". This function goes to the browser as text too. */
function addPlural(term) {
  const word = term.toLowerCase();
  if (word.length < 3 || word.endsWith('s')) return word;
  return [word, `${word.replace(/(?<=[^aeou])y$/, 'ie')}s`];
}

/** Gives each cell of a table of texts the title of its column. With that, style.css stacks the cells on a phone. */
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
