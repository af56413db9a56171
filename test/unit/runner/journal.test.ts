/** Which files `--resume` runs, in a small checkout on the disk. */
import assert from 'node:assert/strict'
import { appendFileSync, mkdirSync, mkdtempSync, rmSync, utimesSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { basename, dirname, join } from 'node:path'
import { test, type TestContext } from 'node:test'
import { listResultNames, type IsolatedJob } from '../../runner/contract.ts'
import { Journal, JOURNAL_PATH } from '../../runner/journal.ts'

const BACKUPS: IsolatedJob = { kind: 'isolated', file: 'test/e2e/backups.test.ts' }
const HTTP: IsolatedJob = { kind: 'isolated', file: 'test/e2e/http.test.ts' }
const JOBS = [BACKUPS, HTTP]

function createCheckout(t: TestContext) {
  const root = mkdtempSync(join(tmpdir(), 'journal-'))
  t.after(() => rmSync(root, { recursive: true }))
  let seconds = 0
  const edit = (path: string, text = '// edited\n'): void => {
    mkdirSync(dirname(join(root, path)), { recursive: true })
    appendFileSync(join(root, path), text)
    seconds += 1
    utimesSync(join(root, path), seconds, seconds)
  }
  edit('test/kit/visitor.ts')
  edit(HTTP.file, "import '../kit/visitor.ts'\n")
  edit(BACKUPS.file)
  const listDue = (jobs = JOBS): readonly string[] => {
    const files = new Journal(root, jobs).listDue(jobs).flatMap(listResultNames)
    return files.map((file) => basename(file, '.test.ts'))
  }
  return { edit, listDue, open: () => new Journal(root, JOBS) }
}

for (const [path, due] of [
  ['src/ingress/routes.ts', ['http']],
  ['docs/guides/backups.md', ['backups']],
  ['test/kit/visitor.ts', ['http']],
  ['proto/backup.proto', ['backups', 'http']],
  ['docs/comparison.md', []],
] as const)
  test(`after an edit of ${path}, these tests are due again: ${due.join(', ') || 'none'}`, (t) => {
    const { edit, listDue, open } = createCheckout(t)
    for (const job of JOBS) open().record(job, true)
    edit(path)
    assert.deepEqual(listDue(), due)
  })

test('a resumed run starts with failed files, and then with the feature that changed last', (t) => {
  const { edit, listDue, open } = createCheckout(t)
  edit('src/ingress/routes.ts')
  assert.deepEqual(listDue(), ['http', 'backups'])
  open().record(BACKUPS, false)
  assert.deepEqual(listDue(), ['backups', 'http'])
})

test('a run that was killed while it wrote the journal continues with the remaining files', (t) => {
  const { edit, listDue, open } = createCheckout(t)
  open().record(BACKUPS, true)
  edit(JOURNAL_PATH, '\n{"key":"npm te')
  assert.deepEqual(listDue(), ['http'])
  open().record(HTTP, true)
  assert.deepEqual(listDue(), [])
})

test('an edit during a run does not count as tested', (t) => {
  const { edit, listDue, open } = createCheckout(t)
  const journal = open()
  edit('src/ingress/routes.ts')
  for (const job of JOBS) journal.record(job, true)
  assert.deepEqual(listDue(), ['http'])
})

test('a pass does not count for another runtime', (t) => {
  const { listDue, open } = createCheckout(t)
  open().record(HTTP, true)
  assert.deepEqual(listDue([{ ...HTTP, env: { ESSAIM_TEST_RUNTIME: 'other' } }]), ['http'])
})
