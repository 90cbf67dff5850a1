// ../main.ts writes the pages and the sidebar to dist/pages, and then starts VitePress.
import sidebar from '../dist/pages/sidebar.json';
import { toSlug } from '../markdown.ts';

export default {
  title: 'Leasehold',
  description: 'Background jobs for serverless apps, in the Postgres you already have.',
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
    search: { provider: 'local' },
  },
};
