/** Links between the pages lead to existing files and headings. */
import assert from 'node:assert/strict'
import { existsSync, globSync, readFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { test } from 'node:test'

const ROOT = join(import.meta.dirname, '../../..')
const pages = globSync(['*.md', 'docs/**/*.md'], { cwd: ROOT }).sort()

/** Returns the anchors that GitHub generates for the headings. */
function anchorsOf(file: string): readonly string[] {
  return [...readFileSync(file, 'utf8').matchAll(/^#+ (.+)$/gm)].map(([, heading = '']) =>
    heading
      .toLowerCase()
      .replaceAll(/[^\p{L}\p{N} _-]/gu, '')
      .replaceAll(' ', '-'),
  )
}

for (const page of pages) {
  test(`the links of ${page} are valid`, () => {
    for (const [, target = ''] of readFileSync(join(ROOT, page), 'utf8').matchAll(/\]\(([^)\s]+)\)/g)) {
      if (/^[a-z]+:/.test(target)) continue
      const [path = '', anchor] = target.split('#')
      const file = path === '' ? join(ROOT, page) : join(ROOT, dirname(page), path)
      assert.ok(existsSync(file), `${page}: ${target} is missing`)
      if (anchor !== undefined) assert.ok(anchorsOf(file).includes(anchor), `${page}: no heading for ${target}`)
    }
  })
}

test('the index lists every guide', () => {
  const index = readFileSync(join(ROOT, 'docs/README.md'), 'utf8')
  const guides = globSync('guides/*.md', { cwd: join(ROOT, 'docs') })
  const unlisted = guides.filter((guide) => !index.includes(`(${guide})`))
  assert.deepEqual(unlisted, [])
})
