// scripts/site/main.ts writes the directory `pages`.
import { defineConfig } from 'vitepress'
import { toAnchor } from '../../scripts/site/markdown.ts'
import sidebar from '../pages/sidebar.json' with { type: 'json' }

export default defineConfig({
  title: 'Essaim',
  description: 'A container cluster for the docker command that you know',
  srcDir: 'pages',
  outDir: '../out/site',
  metaChunk: true,
  // The index of the search is one large file, which is loaded only for a search.
  vite: { build: { chunkSizeWarningLimit: 3000 } },
  head: [['link', { rel: 'icon', href: '/icon.svg' }]],
  markdown: {
    anchor: { slugify: toAnchor },
    // As on GitHub, braces are text, as in `GET /stacks/{name}`.
    attrs: { disable: true },
    languageAlias: { haproxy: 'ini' },
    config(markdown) {
      markdown.core.ruler.push('essaim-code', ({ tokens }) => tokens.forEach(adaptCode))
    },
  },
  themeConfig: {
    logo: '/icon.svg',
    nav: [
      { text: 'Tutorial', link: '/docs/tutorial' },
      { text: 'Guides', link: '/docs/' },
      { text: 'API', link: '/api/' },
      { text: 'Changelog', link: '/CHANGELOG' },
    ],
    sidebar,
    outline: [2, 3],
    search: {
      provider: 'local',
      options: {
        detailedView: true,
        miniSearch: { searchOptions: { boostDocument: (id) => (id.includes('/guides/') ? 2 : 1) } },
      },
    },
  },
})

function adaptCode(token) {
  // Only fenced code gets colours and a button to copy it.
  if (token.type === 'code_block') {
    token.type = 'fence'
    token.info = /^(essaim|docker|npm|deploy\/|bin\/)/m.test(token.content) ? 'sh' : ''
  }
  // Vue would evaluate Docker's templates, such as `{{.Node}}`.
  if (token.type === 'code_inline') token.attrSet('v-pre', '')
  token.children?.forEach(adaptCode)
}
