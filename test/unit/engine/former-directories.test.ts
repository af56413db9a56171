import assert from 'node:assert/strict'
import { appendFileSync, mkdirSync, mkdtempSync, readFileSync, renameSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test, type TestContext } from 'node:test'
import { createLogger, silentLogger } from '../../../src/shared/base/logger.ts'
import { RetryList } from '../../../src/shared/base/retry-list.ts'
import { FormerDirectories } from '../../../src/engine/files/former-directories.ts'
import { createFaults } from '../../kit/basics.ts'
import { ManualClock } from '../../kit/manual-clock.ts'

const LIMIT = 3

function dataRoot(t: TestContext): string {
  const root = mkdtempSync(join(tmpdir(), 'essaim-former-'))
  t.after(() => rmSync(root, { recursive: true }))
  return root
}

async function started(root: string, clock = new ManualClock()): Promise<FormerDirectories> {
  const directories = new FormerDirectories(root, createLogger({ level: 'error' }), LIMIT)
  await directories.start(new RetryList({ clock, logger: silentLogger, faults: createFaults() }, 'engine'))
  return directories
}

const add = (directories: FormerDirectories, path: string, removedMs = 10): Promise<void> =>
  directories.add({ writable: [path], readOnly: [] }, removedMs)

const remembered = (directories: FormerDirectories, paths: readonly string[]): readonly string[] =>
  paths.flatMap((path) => directories.around(`${path}/link`, 0) ?? [])

test('a link belongs to the innermost directory that was writable after it was made', async (t) => {
  const directories = await started(dataRoot(t))
  await add(directories, '/a', 20)
  await add(directories, '/a/b', 10)
  await add(directories, '/a', 5)
  assert.deepEqual(
    [10, 11, 21].map((madeMs) => directories.around('/a/b/c/link', madeMs)),
    ['/a/b', '/a', undefined],
  )
  assert.equal(directories.around('/a', 0), undefined)
})

test('the directories that were used longest ago are forgotten, and the file stays small', async (t) => {
  const root = dataRoot(t)
  const directories = await started(root)
  const paths = Array.from({ length: 20 }, (_, at) => `/${at}`)
  for (const path of paths) await Promise.all([add(directories, path), add(directories, '/busy')])
  assert.deepEqual(remembered(await started(root), [...paths, '/busy']), ['/18', '/19', '/busy'])
  assert.ok(readFileSync(join(root, 'former-folders.jsonl'), 'utf8').trim().split('\n').length <= 2 * LIMIT)
})

test('a failed or interrupted write loses no other directory', async (t) => {
  const root = dataRoot(t)
  const file = join(root, 'former-folders.jsonl')
  const directories = await started(root)
  mkdirSync(file)
  await add(directories, '/unwritten')
  rmSync(file, { recursive: true })
  await add(directories, '/before')
  appendFileSync(file, '\n["rw","/cut')
  await add(await started(root), '/after')
  const paths = ['/unwritten', '/before', '/after']
  assert.deepEqual(remembered(await started(root), paths), paths)
})

test('lines of JSON that are no entries are ignored', async (t) => {
  const root = dataRoot(t)
  await add(await started(root), '/kept')
  const lines = ['null', '5', '{}', '"text"', '[]', '["ro",5,1]', '["rw","/kept","soon"]', '["other","/x",1]']
  appendFileSync(join(root, 'former-folders.jsonl'), `\n${lines.join('\n')}`)
  const directories = await started(root)
  assert.deepEqual([remembered(directories, ['/kept']), directories.readOnlyParts()], [['/kept'], []])
})

test('no link is trusted while the file cannot be read, and no directory is forgotten', async (t) => {
  const root = dataRoot(t)
  const file = join(root, 'former-folders.jsonl')
  const clock = new ManualClock()
  await add(await started(root), '/before')
  renameSync(file, `${file}.away`)
  mkdirSync(file)
  const directories = await started(root, clock)
  assert.throws(() => directories.around('/any/link', 0), { code: 'record-quarantined' })
  await add(directories, '/unwritten')
  rmSync(file, { recursive: true })
  renameSync(`${file}.away`, file)
  await add(directories, '/later')
  await clock.advance(1_000)
  await add(directories, '/later')
  const paths = ['/before', '/unwritten', '/later']
  for (const each of [directories, await started(root)]) assert.deepEqual(remembered(each, paths), paths)
})
