/** Links lead to existing files and headings, in the repository and in the site of `npm run docs`. */
import assert from 'node:assert/strict'
import { existsSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { listHeadings, listTargets, toAnchor } from '../../../scripts/site/markdown.ts'
import { createPages, createSidebar, ROOT, SOURCES, type Pages } from '../../../scripts/site/pages.ts'

function findDeadLinks(pages: Pages): readonly string[] {
  const anchors = new Map([...pages].map(([page, text]) => [page, listHeadings(text).map(toAnchor)]))
  return [...pages].flatMap(([page, text]) =>
    listTargets(page, text).flatMap(({ path, anchor }) => {
      const exists = path.endsWith('.md') ? pages.has(path) : existsSync(join(ROOT, path))
      if (!exists) return [`${page}: ${path} is missing`]
      if (anchor === undefined || anchors.get(path)?.includes(anchor)) return []
      return [`${page}: ${path} has no heading for #${anchor}`]
    }),
  )
}

test('a missing page, picture or heading counts as a dead link', () => {
  const text = '# A title\n[a](#a-title) [b](b.md) <img src="c.png"> [d](#comment)\n```sh\n# comment\n```'
  assert.deepEqual(findDeadLinks(new Map([['a.md', text]])), [
    'a.md: b.md is missing',
    'a.md: c.png is missing',
    'a.md: a.md has no heading for #comment',
  ])
})

test('the pages of the repository have no dead link', () => {
  const pages = new Map(SOURCES.map((page) => [page, readFileSync(join(ROOT, page), 'utf8')]))
  assert.deepEqual(findDeadLinks(pages), [])
})

test('the site has no dead link, and docs/README.md puts every guide into its navigation', () => {
  const pages = createPages()
  assert.deepEqual(findDeadLinks(pages), [])
  const listed = createSidebar(pages).flatMap(({ items }) => items.map(({ link }) => link.slice(1)))
  const unlisted = [...pages.keys()].filter((page) => page.startsWith('docs/guides/') && !listed.includes(page))
  const dead = listed.filter((page) => !pages.has(page))
  assert.deepEqual({ unlisted, dead }, { unlisted: [], dead: [] })
})
