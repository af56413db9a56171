import assert from 'node:assert/strict'
import { appendFileSync, mkdirSync, mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test, type TestContext } from 'node:test'
import { createLogger } from '../../../src/shared/base/logger.ts'
import { FormerFolders } from '../../../src/engine/files/former-folders.ts'

const LIMIT = 3

function dataRoot(t: TestContext): string {
  const root = mkdtempSync(join(tmpdir(), 'essaim-former-'))
  t.after(() => rmSync(root, { recursive: true }))
  return root
}

async function started(root: string): Promise<FormerFolders> {
  const folders = new FormerFolders(root, createLogger({ level: 'error' }), LIMIT)
  await folders.start()
  return folders
}

const add = (folders: FormerFolders, path: string, removedMs = 10): Promise<void> =>
  folders.add({ writable: [path], readOnly: [] }, removedMs)

const remembered = (folders: FormerFolders, paths: readonly string[]): readonly string[] =>
  paths.flatMap((path) => folders.around(`${path}/link`, 0) ?? [])

test('a link belongs to the innermost folder that was writable after it was made', async (t) => {
  const folders = await started(dataRoot(t))
  await add(folders, '/a', 20)
  await add(folders, '/a/b', 10)
  await add(folders, '/a', 5)
  assert.deepEqual(
    [10, 11, 21].map((madeMs) => folders.around('/a/b/c/link', madeMs)),
    ['/a/b', '/a', undefined],
  )
  assert.equal(folders.around('/a', 0), undefined)
})

test('the folders that were used longest ago are forgotten, and the file stays small', async (t) => {
  const root = dataRoot(t)
  const folders = await started(root)
  const paths = Array.from({ length: 20 }, (_, at) => `/${at}`)
  for (const path of paths) await Promise.all([add(folders, path), add(folders, '/busy')])
  assert.deepEqual(remembered(await started(root), [...paths, '/busy']), ['/18', '/19', '/busy'])
  assert.ok(readFileSync(join(root, 'former-folders.jsonl'), 'utf8').trim().split('\n').length <= 2 * LIMIT)
})

test('a failed or interrupted write loses no other folder', async (t) => {
  const root = dataRoot(t)
  const file = join(root, 'former-folders.jsonl')
  const folders = await started(root)
  mkdirSync(file)
  await add(folders, '/unwritten')
  rmSync(file, { recursive: true })
  await add(folders, '/before')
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
  const folders = await started(root)
  assert.deepEqual([remembered(folders, ['/kept']), folders.readOnlyParts()], [['/kept'], []])
})
