/** The SQLite files have a format version. */
import assert from 'node:assert/strict'
import { mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { DatabaseSync } from 'node:sqlite'
import { after, test } from 'node:test'
import { HistoryDatabase } from '../../../../src/monitoring/history/database.ts'
import { MetricsDatabase } from '../../../../src/monitoring/history/metrics/database.ts'
import { NODE, toAmounts } from '../../../../src/monitoring/history/metrics/samples.ts'

const directory = mkdtempSync(join(tmpdir(), 'formats-'))
after(() => rmSync(directory, { recursive: true }))

const SAMPLE = {
  nodeId: 'n1',
  startMs: Date.UTC(2026, 0, 1),
  measurements: [{ ...NODE, amounts: toAmounts({ ms: 1 }) }],
}

/** Returns the version that the file had. */
function replaceVersion(path: string, version: number): unknown {
  using db = new DatabaseSync(path)
  const found = db.prepare('PRAGMA user_version').get()?.['user_version']
  db.exec(`PRAGMA user_version = ${version}`)
  return found
}

for (const [subject, file, use] of [
  ['the history', 'history.sqlite', () => new HistoryDatabase(join(directory, 'history.sqlite'), 1e6).close()],
  ['the metrics', '1h.sqlite', () => new MetricsDatabase(directory).add('own', [SAMPLE], 'enough')],
] as const)
  test(`a file of ${subject} with a later format is refused and kept, and one without a format opens`, () => {
    const path = join(directory, file)
    use()
    assert.equal(replaceVersion(path, 2), 1)
    const bytes = readFileSync(path)
    assert.throws(use, { code: 'format-too-new', message: new RegExp(`${file} was written by a later version`) })
    assert.deepEqual(readFileSync(path), bytes)

    replaceVersion(path, 0)
    use()
  })
