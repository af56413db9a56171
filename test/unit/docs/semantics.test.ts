import assert from 'node:assert/strict'
import { existsSync, readFileSync } from 'node:fs'
import { test } from 'node:test'

const ROOT = new URL('../../../', import.meta.url)
const ROW = /^\| (.+) \| `([^`]+)`: (.+) \|$/

/** Rows of the tables whose last column is headed `test`. */
function promisesIn(page: string): readonly string[] {
  const tables = readFileSync(new URL(page, ROOT), 'utf8').split(/\n\n+/)
  return tables.flatMap((table) => (/^\|.*\| test \|\n/.test(table) ? table.trimEnd().split('\n').slice(2) : []))
}

for (const page of ['test/semantics.md', 'test/attacks.md', 'docs/reference/advisories.md']) {
  test(`every promise in ${page} names a test that exists`, () => {
    const rows = promisesIn(page)
    assert.ok(rows.length > 0)
    for (const row of rows) {
      const [, , file = '', name = ''] = ROW.exec(row) ?? []
      const path = new URL(`test/${file}`, ROOT)
      assert.ok(file !== '' && existsSync(path), row)
      assert.ok(readFileSync(path, 'utf8').includes(name), `${file} has no test "${name}"`)
    }
  })
}
