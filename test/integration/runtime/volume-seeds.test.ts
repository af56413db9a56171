/** A volume gets the changes of its project's files, whatever tasks have done there, and wherever a write stops. */
import assert from 'node:assert/strict'
import { spawnSync } from 'node:child_process'
import fs from 'node:fs'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { after, test } from 'node:test'
import * as fc from 'fast-check'
import { MANIFEST_FILE, type SeedManifest } from '../../../src/shared/api-types/seeds.ts'
import { systemClock } from '../../../src/shared/base/clock.ts'
import { parseMessage } from '../../../src/shared/peer/calls/index.ts'
import { SEED_REPORTS } from '../../../src/shared/peer/calls/volumes.ts'
import { runLimitedJob } from '../../../src/runtime/file-jobs/index.ts'
import { writeSeed, type SeedRequest } from '../../../src/runtime/volume/seed.ts'

/** By path. A text that starts with `->` is a link. */
type Files = Readonly<Record<string, string>>

const root = fs.mkdtempSync(join(tmpdir(), 'seeds-'))
after(() => fs.rmSync(root, { recursive: true }))

function write(files: Files, directory = fs.mkdtempSync(join(root, 'tree-'))): string {
  for (const [path, text] of Object.entries(files)) {
    const whole = join(directory, path)
    fs.mkdirSync(dirname(whole), { recursive: true })
    fs.rmSync(whole, { recursive: true, force: true })
    if (text.startsWith('->')) fs.symlinkSync(text.slice(2), whole)
    else fs.writeFileSync(whole, text)
  }
  return directory
}

function read(directory: string, prefix = ''): Files {
  const entries = fs.readdirSync(directory, { withFileTypes: true }).filter(({ name }) => name !== '.essaim')
  return Object.fromEntries(
    entries.flatMap((entry) => {
      const whole = join(directory, entry.name)
      if (entry.isDirectory()) return Object.entries(read(whole, `${prefix}${entry.name}/`))
      const text = entry.isSymbolicLink() ? `->${fs.readlinkSync(whole)}` : fs.readFileSync(whole, 'utf8')
      return [[prefix + entry.name, text]]
    }),
  )
}

function describeFile(path: string): string {
  const { uid, gid, mode } = fs.lstatSync(path)
  return `${uid}:${gid} ${(mode & 0o7777).toString(8)}`
}

/** By default, git tracks all files. */
function toSource(files: Files, git: Partial<SeedManifest> = {}) {
  const manifest = { untracked: [], unsent: [], mounted: [''], prefix: '', ignoreFiles: [], ...git }
  const all = { ...files, [MANIFEST_FILE]: JSON.stringify(manifest) }
  return { image: JSON.stringify(all), directory: write(all) }
}

const seed = (target: string, files: Files, more: Partial<SeedRequest> = {}): Promise<string | undefined> =>
  writeSeed({ target, source: toSource(files), ...more })

test('only what has changed in the project is written or deleted, and a replaced file of a task is kept', async () => {
  const volume = write({})
  await seed(volume, { same: '1', edited: '1', erased: '1', both: '1', 'old/a': '1', 'shared/a': '1' })
  write({ edited: 'task', both: 'task', new: 'task', 'shared/upload': 'task' }, volume)
  fs.rmSync(join(volume, 'erased'))
  const keptIn = await seed(volume, { same: '1', edited: '1', erased: '1', both: '2', new: '2' })
  assert.deepEqual(read(volume), { same: '1', edited: 'task', both: '2', new: '2', 'shared/upload': 'task' })
  assert.deepEqual(read(join(volume, keptIn!)), { both: 'task', new: 'task' })
  assert.equal(fs.existsSync(join(volume, 'old')), false)
})

test('a deleted file that a task has changed is saved', async () => {
  const volume = write({})
  await seed(volume, { notes: '1', other: '1' })
  write({ notes: 'task' }, volume)
  const keptIn = await seed(volume, { other: '1' })
  assert.deepEqual(read(join(volume, keptIn!)), { notes: 'task' })
})

test('untracked files and those of 0.4.0 stay, and one that no image has any more is saved when it is replaced', async () => {
  const target = write({})
  await writeSeed({ target, source: { image: '0.4.0', directory: write({ 'old/a': '1' }) } })
  await writeSeed({ target, source: toSource({ key: 'alice', page: '1' }, { untracked: ['key'] }) })
  await writeSeed({ target })
  assert.deepEqual(read(target), { 'old/a': '1', key: 'alice' })
  const keptIn = await writeSeed({ target, source: toSource({ key: 'bob' }, { untracked: ['key'] }) })
  assert.deepEqual([read(target)['key'], read(join(target, keptIn!))], ['bob', { key: 'alice' }])
})

test('a volume without files of the project stays empty', async () => {
  const target = write({})
  await seed(target, {})
  await writeSeed({ target, writer: { uid: 1000, gid: 1001 } })
  assert.deepEqual([fs.readdirSync(target), fs.statSync(target).uid, fs.statSync(target).gid], [[], 1000, 1001])
})

test("the first user other than root gets the directory and the project's files, and later files follow", async () => {
  const volume = write({ 'key-of-root': 'secret' })
  const ownerOf = (path: string): number => fs.lstatSync(join(volume, path)).uid
  await seed(volume, { 'a/b': '1' })
  await seed(volume, { 'a/b': '1' }, { writer: { uid: 1000, gid: 1000 } })
  fs.chmodSync(join(volume, 'a/b'), 0o600)
  await seed(volume, { 'a/b': '2', 'c/d': '2' }, { writer: { uid: 7, gid: 7 } })
  assert.deepEqual(['.', 'a', 'a/b', 'c', 'c/d', 'key-of-root'].map(ownerOf), [1000, 1000, 1000, 1000, 1000, 0])
  assert.equal(fs.statSync(join(volume, 'a/b')).mode & 0o777, 0o600)
})

test("no link of a task is followed, also not in the place of the record, and no record's path leads out", async () => {
  const outside = write({ victim: 'host', 'files.json': 'host', 'sub/victim': 'host' })
  const record = JSON.stringify({
    versions: [{ image: 'x', files: [[`../${outside.slice(root.length)}/victim`, 'f']] }],
  })
  const ATTACKS: readonly Files[] = [
    { a: `->${outside}`, gone: `->${outside}`, file: `->${outside}/victim` },
    { '.essaim': `->${outside}` },
    { '.essaim/files.json': `->${outside}/victim`, '.essaim/files.json.new': `->${outside}/victim` },
    { '.essaim/incoming': `->${outside}/victim`, part: `->${outside}` },
    { '.essaim/files.json': record },
    { [`.essaim/files-${'0'.repeat(36)}.json`]: `->${outside}` },
  ]
  for (const attack of ATTACKS) {
    const volume = write({})
    await seed(volume, { 'a/victim': '1', 'gone/victim': 'host', file: '1' })
    write(attack, volume)
    const more = { subpath: 'part/sub', writer: { uid: 1000, gid: 1000 } }
    await seed(volume, { 'a/victim': '2', 'a/sub/victim': '2', file: '2' }, more)
    assert.deepEqual(read(outside), { victim: 'host', 'files.json': 'host', 'sub/victim': 'host' })
    assert.equal(fs.statSync(join(outside, 'sub')).uid, 0)
    assert.deepEqual([read(volume)['a/victim'], read(volume)['file']], ['2', '2'])
  }
})

test("a forged record gives a report that fits a manager's limits", async () => {
  const files = Array.from({ length: 100 }, (_, index) => [String(index).padEnd(250, 'x'), 'f1'])
  const versions = new Array(10).fill({ image: 'x'.repeat(10_000), files })
  const target = write({ '.essaim/files.json': JSON.stringify({ versions }) })
  const reply = await runLimitedJob('compareSeed', { target, isRollback: true }, { clock: systemClock() })
  const worstCase = parseMessage(SEED_REPORTS, reply, 'bad-reply', 'reply').at(-1)
  assert.deepEqual([worstCase?.written.length, worstCase?.writtenCount], [20, 100])
})

test('a record with too many objects for the heap counts as missing, so the next task starts', async () => {
  const target = write({ '.essaim/files.json': `[${'{},'.repeat(11_000_000)}{}]` })
  await runLimitedJob('writeSeed', { target, source: toSource({ page: '1' }) }, { clock: systemClock() })
  assert.deepEqual(read(target), { page: '1' })
})

test("the record gets a random name, and stays root's", async () => {
  const volume = write({})
  const directory = join(volume, '.essaim')
  const writer = { uid: 1000, gid: 1000 }
  await seed(volume, { edited: '1' }, { writer })
  write({ edited: 'task' }, volume)
  for (const version of ['1', '2']) {
    spawnSync('sh', ['-c', 'chown -R 1000 . && chmod -R 777 .essaim'], { cwd: volume })
    await seed(volume, { edited: '1', version }, { writer })
    const name = fs.readdirSync(directory).join()
    assert.match(name, /^files-[\w-]{36}\.json$/)
    assert.deepEqual([describeFile(directory), describeFile(join(directory, name))], ['0:0 755', '0:0 600'])
    assert.deepEqual(read(volume), { edited: 'task', version })
  }
})

test('a copy gets its owners, modes and times once, without setuid bits, and no link is followed', async () => {
  const outside = write({ victim: 'host' })
  const target = write({ '.essaim': 'attributes', 'bin/tool': '1', link: `->${outside}` })
  const paths = ['.', 'bin', 'bin/tool', 'link']
  const files = [...paths, 'link/victim', 'gone'].map((path) => ({
    path,
    uid: 33,
    gid: 4,
    mode: 0o6750,
    modifiedMs: 5,
  }))
  const request = { target, copy: { files, isPersonal: false }, writer: { uid: 7, gid: 7 } }
  await writeSeed(request)
  const described = paths.map((path) => describeFile(join(target, path)))
  assert.deepEqual(described, ['33:4 2750', '33:4 2750', '33:4 750', '33:4 777'])
  for (const path of paths.slice(1)) assert.equal(fs.lstatSync(join(target, path)).mtimeMs, 5)
  assert.deepEqual([describeFile(outside), describeFile(join(outside, 'victim'))], ['0:0 700', '0:0 644'])
  assert.deepEqual(fs.readdirSync(target), ['bin', 'link'])

  fs.chownSync(join(target, 'bin/tool'), 0, 0)
  await writeSeed(request)
  assert.equal(describeFile(join(target, 'bin/tool')), '0:0 750')
})

/** Paths that are files in one version, and directories in another. */
const VERSION = fc
  .dictionary(fc.constantFrom('a', 'a/b', 'a/b/c', 'a/d', 'e', '__proto__/é'), fc.constantFrom('1', '2', '->e', '->/'))
  .map((files) => Object.entries(files))
  .map((pairs) => Object.fromEntries(pairs.filter(([path]) => !pairs.some(([other]) => path.startsWith(`${other}/`)))))

test('after any series of versions, the volume has exactly the last one', async () => {
  const check = async (versions: readonly Files[]): Promise<void> => {
    const volume = write({})
    for (const files of versions) {
      assert.equal(await seed(volume, files), undefined)
      assert.deepEqual(read(volume), files)
    }
  }
  await fc.assert(fc.property(fc.array(VERSION, { maxLength: 4 }), check), { numRuns: 25 })
})

test('after kill -9 at any step, the next start completes the write, or reverts it', async () => {
  const before = { a: '1', 'b/c': '1', gone: '1', edited: '1' }
  const next = { 'a/b': '2', b: '2', new: '2', edited: '1' }
  const script = `import fs from 'node:fs'
    import { syncBuiltinESMExports } from 'node:module'
    let left = Number(process.argv[1])
    for (const name of ['renameSync', 'unlinkSync', 'rmdirSync', 'fchmodSync']) {
      const call = fs[name]
      fs[name] = (...args) => ((left -= 1) < 0 ? process.kill(process.pid, 'SIGKILL') : call(...args))
    }
    syncBuiltinESMExports()
    const { writeSeed } = await import('${import.meta.resolve('../../../src/runtime/volume/seed.ts')}')
    await writeSeed(JSON.parse(process.argv[2]))`
  for (let step = 0; ; step += 1) {
    const target = write({})
    await writeSeed({ target, source: toSource({ ...before, key: '1' }, { untracked: ['key'] }) })
    write({ edited: 'task' }, target)
    const request = JSON.stringify({ target, source: toSource(next) })
    const { status, signal } = spawnSync(process.execPath, ['--input-type=module', '-e', script, String(step), request])
    if (status === 0 && step > 8) break
    assert.equal(signal, 'SIGKILL')
    for (const files of [before, next]) {
      const copy = write({})
      fs.cpSync(target, copy, { recursive: true })
      assert.equal(await seed(copy, files), undefined, `step ${step}`)
      assert.deepEqual(read(copy), { ...files, edited: 'task', key: '1' }, `step ${step}`)
    }
  }
})
