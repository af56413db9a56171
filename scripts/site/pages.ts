/**
 * Makes the site's pages and navigation from the repository. It needs no generator, so that every test run checks them.
 */
import { globSync, readFileSync } from 'node:fs'
import { join, posix } from 'node:path'
import { formatApiPages } from './api.ts'
import { listHeadings, listTargets, LOCAL_TARGET, resolveTarget } from './markdown.ts'

export const ROOT = join(import.meta.dirname, '../..')
export const OPENAPI = 'docs/reference/openapi.yaml'
export const IMAGES = 'docs/images'
export const SOURCES = globSync(['*.md', 'dashboard/*.md', 'docs/**/*.md', 'test/*.md'], { cwd: ROOT }).sort()
const INDEX = 'docs/README.md'

/** Maps a path in the site to its Markdown. */
export type Pages = ReadonlyMap<string, string>

interface Link {
  readonly text: string
  readonly link: string
}

interface SidebarGroup {
  readonly text: string
  readonly collapsed: boolean
  readonly items: readonly Link[]
}

const read = (path: string): string => readFileSync(join(ROOT, path), 'utf8')

/**
 * Returns all pages. A linked file that is no page, such as an example, gets a page that shows it.
 * @throws if such a file is missing
 */
export function createPages(): Pages {
  const pages = new Map(formatApiPages(read(OPENAPI)))
  for (const source of SOURCES) {
    const text = read(source)
    pages.set(
      toSitePath(source),
      text.replaceAll(LOCAL_TARGET, (target) => toSiteTarget(source, target)),
    )
    for (const { path } of listTargets(source, text))
      if (toSitePath(path) === `${path}.md`) pages.set(toSitePath(path), formatFilePage(path))
  }
  return pages
}

/** Returns the navigation. The guides have the sections and names of docs/README.md. */
export function createSidebar(pages: Pages): readonly SidebarGroup[] {
  const toLink = (path: string): Link => ({ text: listHeadings(pages.get(path) ?? '')[0] ?? path, link: `/${path}` })
  const listDirectory = (directory: string): string[] => [...pages.keys()].filter((path) => path.startsWith(directory))
  const start = ['index.md', 'docs/tutorial.md', 'docs/concepts.md', 'docs/comparison.md', 'docs/index.md']
  const inside = ['ARCHITECTURE.md', 'HACKING.md', ...listDirectory('docs/design/'), 'test/attacks.md']
  const sections = read(INDEX).split(/^## /m).slice(1)
  return [
    { text: 'Start', collapsed: false, items: start.map(toLink) },
    ...sections.map(parseSection),
    { text: 'API', collapsed: true, items: listDirectory('api/').map(toLink) },
    { text: 'Work on Essaim', collapsed: true, items: inside.map(toLink) },
  ]
}

function parseSection(section: string): SidebarGroup {
  const [title = '', ...lines] = section.split('\n')
  const table = lines.filter((line) => line.startsWith('|')).join('\n')
  const items = [...table.matchAll(/\[([^\]]+)\]\(([^)]+\.md)\)/g)].map(([, text = '', target = '']) => ({
    text,
    link: `/${toSitePath(resolveTarget(INDEX, target).path)}`,
  }))
  return { text: title, collapsed: true, items }
}

function toSitePath(path: string): string {
  if (path === OPENAPI) return 'api/index.md'
  if (path.startsWith(IMAGES)) return path
  return path.endsWith('.md') ? path.replace('README.md', 'index.md') : `${path}.md`
}

function toSiteTarget(source: string, target: string): string {
  const { path, anchor } = resolveTarget(source, target)
  const relative = `./${posix.relative(posix.dirname(source), toSitePath(path))}`
  return anchor === undefined ? relative : `${relative}#${anchor}`
}

function formatFilePage(path: string): string {
  const fence = '```'
  const language = posix.extname(path).slice(1)
  return `---\nsearch: false\nnext: false\n---\n\n# ${path}\n\n${fence}${language}\n${read(path).trimEnd()}\n${fence}\n`
}
