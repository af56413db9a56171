/** Trees of files: from a directory through a pack into the store, and out into a directory again. */
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { hash } from 'node:crypto'
import * as fs from 'node:fs'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { Readable } from 'node:stream'
import { buffer } from 'node:stream/consumers'
import { after, test } from 'node:test'
import { constants, createZstdCompress, zstdCompressSync } from 'node:zlib'
import * as fc from 'fast-check'
import { systemClock } from '../../../src/shared/base/clock.ts'
import { ProjectFiles } from '../../../src/cli/stack/project-files.ts'
import { FileStore, LocalTrees, sendTree, type StackFiles } from '../../../src/stacks/file-trees/index.ts'
import { Checkouts } from '../../../src/stacks/images/checkout.ts'
import { packMountedTree } from '../../../src/stacks/images/mounted-files.ts'
import type { LayerSteps } from '../../../src/engine/build/index.ts'
import { readPack } from '../../../src/stacks/file-trees/transfer.ts'
import { jumpClock, YEAR_MS } from '../../kit/wrong-date.ts'

const root = fs.mkdtempSync(join(tmpdir(), 'file-trees-'))
after(() => fs.rmSync(root, { recursive: true }))
const newDirectory = (): string => fs.mkdtempSync(join(root, 'x'))
const NEVER = new AbortController().signal
const ALL = { excludes: () => false, mayKeepBelow: () => false, advice: '' }
const HOUR_MS = 3_600_000

function newStore({ quotaBytes = 1 << 30, roomBytes = 1 << 30 } = {}) {
  const time = { nowMs: Date.now() }
  const directory = newDirectory()
  const clock = { ...systemClock(), wallMs: () => time.nowMs }
  return {
    store: new FileStore({ root: directory, clock, quotaBytes, roomBytes: async () => roomBytes }),
    time,
    directory,
  }
}

type Tree = { readonly [name: string]: string | { readonly link: string } | { readonly run: string } | readonly [Tree] }

function write(tree: Tree, directory = newDirectory()): string {
  for (const [name, entry] of Object.entries(tree)) {
    const path = join(directory, name)
    fs.mkdirSync(dirname(path), { recursive: true })
    if (typeof entry === 'string') fs.writeFileSync(path, entry)
    else if ('link' in entry) fs.symlinkSync(entry.link, path)
    else if ('run' in entry) fs.writeFileSync(path, entry.run, { mode: 0o700 })
    else write(entry[0], fs.mkdirSync(path, { recursive: true }))
  }
  return directory
}

function read(directory: string): object {
  const entries = fs.readdirSync(directory).map((name) => {
    const path = join(directory, name)
    const stats = fs.lstatSync(join(directory, name))
    const content = stats.isSymbolicLink()
      ? fs.readlinkSync(path)
      : stats.isFile()
        ? fs.readFileSync(path, 'utf8')
        : read(path)
    return [name, [stats.mode, content]] as const
  })
  return Object.fromEntries(entries)
}

async function upload(files: StackFiles, directory: string): Promise<{ tree: string; bytes: number; rounds: number }> {
  const local = new LocalTrees()
  const sent = { tree: await local.addDirectory(directory, ALL), bytes: 0, rounds: 0 }
  const exchange = (pack: Readable) => files.receive(sent.tree, pack).finally(() => (sent.rounds += 1))
  await sendTree(local, exchange, (bytes) => (sent.bytes += bytes))
  return sent
}

const digestOf = (content: string): string => `sha256:${hash('sha256', content)}`
const header = (digest: string, size: number): string => `${digest} ${String(size).padStart(12, '0')}\n`
const packOf = (text: string): Readable => Readable.from([zstdCompressSync(text)])
const pack = (...objects: readonly string[]): Readable =>
  packOf(objects.map((text) => header(digestOf(text), Buffer.byteLength(text)) + text).join(''))

function anyTree(outside: string): fc.Arbitrary<Tree> {
  const { tree } = fc.letrec<{ tree: Tree }>((tie) => ({
    tree: fc.dictionary(
      fc.constantFrom('a', 'b', 'é 😀', '-c'),
      fc.oneof(
        { maxDepth: 3 },
        fc.constantFrom('', 'one', 'two', '[]'),
        fc.record({ link: fc.constantFrom(outside, '..', 'a') }),
        fc.record({ run: fc.constant('one') }),
        fc.tuple(tie('tree')),
      ),
      { maxKeys: 4 },
    ),
  }))
  return tree
}

test('a checkout equals the uploaded directory, whatever it held before, and writes nothing outside', async () => {
  const outside = newDirectory()
  const files = newStore().store.of('shop')
  const property = fc.property(fc.array(anyTree(outside), { minLength: 2, maxLength: 4 }), async (versions) => {
    const checkouts = new Checkouts()
    const checkout = newDirectory()
    for (const directory of versions.map((version) => write(version))) {
      await checkouts.write(files, (await upload(files, directory)).tree, checkout, NEVER)
      assert.deepEqual(read(checkout), read(directory))
    }
    assert.deepEqual(fs.readdirSync(outside), [])
  })
  await fc.assert(property, { numRuns: 40 })
})

/** Returns a function that packs a directory as a mount, and returns the archives of its image, the lowest first. */
function newPacker(files: StackFiles) {
  const images = new Map<string, readonly Buffer[]>()
  const toId = (parentId: string, inputs: unknown): string => digestOf(JSON.stringify([parentId, inputs]))
  const steps: LayerSteps = {
    find: async (parentId, inputs) => (images.has(toId(parentId, inputs)) ? toId(parentId, inputs) : undefined),
    async add(parentId, inputs, archive) {
      images.set(toId(parentId, inputs), [...(images.get(parentId) ?? []), await buffer(archive)])
      return toId(parentId, inputs)
    },
  }
  return async (directory: string, service = 'web'): Promise<readonly Buffer[]> => {
    const { tree } = await upload(files, directory)
    return images.get(await packMountedTree(steps, { files, tree, service, nowMs: Date.now() }))!
  }
}

const LARGE_FILE = { 'vendor/large': 'x'.repeat(4 << 20) }

test('the layers of a mounted directory unpack to its files, whichever versions came before', async () => {
  const files = newStore().store.of('shop')
  let layered = 0
  const versions = fc.array(anyTree('/outside'), { minLength: 2, maxLength: 4 })
  const property = fc.property(versions, async (trees) => {
    const packMount = newPacker(files)
    for (const directory of trees.map((tree) => write({ ...LARGE_FILE, ...tree }))) {
      const layers = await packMount(directory)
      const unpacked = newDirectory()
      for (const input of layers) execFileSync('tar', ['-xpf', '-', '-C', unpacked], { input })
      assert.deepEqual(read(unpacked), read(directory))
      if (layers[1]!.length > 1_024) layered += 1
    }
  })
  const edit = [
    { a: [{ b: 'one', c: { link: 'b' } }] },
    { a: [{ b: { run: 'one' }, c: { link: 'é' }, é: [{}] }] },
  ] as const
  await fc.assert(property, { numRuns: 6, examples: [[[...edit]]] })
  assert.ok(layered > 0)
})

test('an edit of a large mount adds a small layer, and no image hides a deleted file or that of another service', async () => {
  const packMount = newPacker(newStore().store.of('shop'))
  const [base] = await packMount(write({ ...LARGE_FILE, page: 'first', key: 'secret' }))
  const edited = await packMount(write({ ...LARGE_FILE, page: 'second', key: 'secret' }))
  assert.equal(edited[0], base)
  assert.ok(edited[1]!.length < 4_096)

  const hasSecret = (layers: readonly Buffer[]): boolean => layers.some((layer) => layer.includes('secret'))
  assert.ok(hasSecret(edited))
  assert.ok(!hasSecret(await packMount(write({ ...LARGE_FILE, page: 'first', key: 'other' }), 'admin')))
  assert.ok(!hasSecret(await packMount(write({ ...LARGE_FILE, page: 'second' }))))
  assert.ok(hasSecret(await packMount(write({ key: 'secret', page: 'x'.repeat(1 << 20) }))))
  assert.ok(!hasSecret(await packMount(write({ key: 'new', page: 'x'.repeat(1 << 20) }))))
})

test('only a changed file and the directories above it travel, and another stack must send everything', async () => {
  const { store } = newStore()
  const directory = write({ 'lib/big': 'x'.repeat(3 << 20), 'src/app.js': 'one' })
  assert.ok((await upload(store.of('shop'), directory)).bytes > 3 << 20)
  assert.partialDeepStrictEqual(await upload(store.of('shop'), directory), { bytes: 0, rounds: 1 })
  fs.writeFileSync(join(directory, 'src/app.js'), 'two')
  const { bytes, tree } = await upload(store.of('shop'), directory)
  assert.ok(bytes > 0 && bytes < 1_000)
  assert.equal(await store.of('bank').has(tree), false)
  assert.ok((await upload(store.of('bank'), directory)).bytes > 3 << 20)
})

test('a corrupt object fails the checkout, and the next upload replaces it', async () => {
  const { store, directory: stored } = newStore()
  const files = store.of('shop')
  const directory = write({ a: 'one' })
  const { tree } = await upload(files, directory)
  fs.writeFileSync(fs.globSync(`${stored}/*/objects/${digestOf('one').slice(7)}`)[0]!, 'two')
  await assert.rejects(new Checkouts().write(files, tree, newDirectory(), NEVER), { code: 'object-damaged' })
  assert.equal(await files.has(tree), false)
  assert.equal((await upload(files, directory)).bytes, 3)
})

test('a file that changes between reading and sending is named', async () => {
  const local = new LocalTrees()
  const directory = write({ a: 'one' })
  await local.addDirectory(directory, ALL)
  fs.writeFileSync(join(directory, 'a'), 'two')
  const sending = sendTree(local, (sent) => sent.toArray().then(() => [digestOf('one')]))
  await assert.rejects(sending, { code: 'file-changed', message: /\/a has changed/ })
})

test('hostile trees are refused', async () => {
  const file = (Name: string, more = {}) => ({
    Name,
    Type: 'file',
    Mode: 0o644,
    Digest: digestOf('one'),
    Size: 3,
    ...more,
  })
  const link = (Name: string) => ({ Name, Type: 'link', Target: '/etc' })
  const files = newStore().store.of('shop')
  const send = (...directories: readonly string[]) =>
    files.receive(digestOf(directories.at(-1)!), pack('one', ...directories))
  assert.deepEqual(await send(JSON.stringify([file('a'), link('b')])), [])
  for (const entries of [
    ...['..', '.', '', 'a/b', '/a', 'a\0', 'a'.repeat(256), '\ud800'].map((name) => [file(name)]),
    [link('a'), file('a')],
    [file('a', { Mode: 0o4755 })],
    [file('a', { Size: 1 })],
    [file('a', { Type: 'device' })],
    [file('a', { Digest: 'sha256:../../../etc/shadow' })],
    { Name: 'a' },
  ])
    await assert.rejects(send(JSON.stringify(entries)), { code: 'bad-tree' }, JSON.stringify(entries))
  const nested = (levels: number, names: readonly string[]): string[] =>
    Array.from({ length: levels }).reduce<string[]>(
      (directories) => {
        const Digest = digestOf(directories.at(-1)!)
        return [...directories, JSON.stringify(names.map((Name) => ({ Name, Type: 'folder', Mode: 0o755, Digest })))]
      },
      ['[]'],
    )
  await assert.rejects(send(...nested(30, ['a', 'b'])), { code: 'tree-too-large', message: /files/ })
  await assert.rejects(send(...nested(10, ['a'.repeat(255)])), { code: 'tree-too-large', message: /path/ })
  await assert.rejects(send(JSON.stringify([file('a', { Size: 3 * 2 ** 30 })])), { code: 'tree-too-large' })
})

test('hostile packs are refused', async () => {
  const files = newStore({ quotaBytes: 1 << 20 }).store.of('shop')
  const tree = digestOf('[]')
  const one = digestOf('one')
  for (const bad of [
    packOf(`${header(one, 3)}two`),
    packOf(`${header(one, 3)}o`),
    packOf('x'.repeat(99)),
    Readable.from(['tar']),
  ])
    await assert.rejects(files.receive(tree, bad), { code: 'bad-pack' })
  assert.equal(files.sizeOf(one), undefined)
  await assert.rejects(files.receive(tree, packOf(header(one, 2 ** 30))), { code: 'files-quota' })
  const many = Array.from({ length: 300 }, (_, index) => `${index}`)
  await assert.rejects(files.receive(tree, pack(...many)), { code: 'files-quota' })
})

test('a small pack cannot take much memory, nor make the store write without end', async () => {
  const files = newStore({ quotaBytes: 2 ** 40, roomBytes: 2 ** 40 }).store.of('shop')
  const tree = digestOf('[]')
  const wide = createZstdCompress({ params: { [constants.ZSTD_c_windowLog]: 27 } })
  wide.write(`${header(tree, 2)}[]`)
  wide.flush(() => wide.end())
  await assert.rejects(files.receive(tree, wide), { code: 'bad-pack', message: /window/ })
  await assert.rejects(files.receive(tree, packOf(header(tree, 3 * 2 ** 30))), { message: /more than a round/ })
  const many = readPack(pack(...Array<string>(50_001).fill('')))
  await assert.rejects(Readable.from(many).toArray(), { message: /more than a round/ })
})

test('an object that arrives twice counts once', async () => {
  const files = newStore({ quotaBytes: 1 << 20 }).store.of('shop')
  assert.deepEqual(await files.receive(digestOf('[]'), pack(...Array<string>(300).fill('[]'))), [])
})

test('what a killed process has left of an object goes with the next upload', async () => {
  const { store, directory: stored } = newStore()
  const directory = write({ a: 'one' })
  await upload(store.of('shop'), directory)
  const part = join(fs.globSync(`${stored}/*/objects`)[0]!, 'part.tmp')
  fs.writeFileSync(part, 'o')
  await upload(
    new FileStore({ root: stored, clock: systemClock(), roomBytes: async () => 1 << 30 }).of('shop'),
    directory,
  )
  assert.equal(fs.existsSync(part), false)
})

test('a tree that does not fit is refused before its files are sent, until older trees may go', async () => {
  const { store, time } = newStore({ quotaBytes: 1 << 20 })
  const [first, second] = ['a', 'b'].map((text) => write({ big: text.repeat(600 << 10), shared: 'one' }))
  const { tree } = await upload(store.of('shop'), first!)
  await assert.rejects(upload(store.of('shop'), second!), { code: 'files-quota' })
  time.nowMs += 2 * HOUR_MS
  assert.equal(await store.of('shop').has((await upload(store.of('shop'), second!)).tree), true)
  assert.equal(await store.of('shop').has(tree), false)
  await assert.rejects(upload(newStore({ roomBytes: 100 << 10 }).store.of('shop'), first!), { code: 'no-space' })
})

test('the files of a removed stack go after an hour, and unused trees after two weeks', async () => {
  const { store, time } = newStore()
  const directory = write({ a: 'one' })
  for (const stack of ['shop', 'gone']) await upload(store.of(stack), directory)
  const sizesAfter = async (hours: number) => {
    time.nowMs += hours * HOUR_MS
    await store.collect(['shop'])
    return ['shop', 'gone'].map((stack) => store.of(stack).sizeOf(digestOf('one')))
  }
  assert.deepEqual(await sizesAfter(0.5), [3, 3])
  assert.deepEqual(await sizesAfter(1), [3, undefined])
  assert.deepEqual(await sizesAfter(15 * 24), [undefined, undefined])
})

/** Uploads a file to the stack `old`. `keep` acts as a node whose leader calls that tree spare. */
async function withSpareTree() {
  const { store, time } = newStore()
  const directory = write({ a: 'one' })
  const { tree } = await upload(store.of('old'), directory)
  const keep = async (stacks: readonly string[]): Promise<void> => {
    time.nowMs += 1_000
    await store.release([tree], time.nowMs, stacks)
    await store.collect(stacks)
  }
  return { store, directory, tree, keep }
}

test('the upload of a first release stays, although the same files of another stack are spare', async () => {
  const { store, directory, tree, keep } = await withSpareTree()
  await upload(store.of('new'), directory)
  await keep(['old'])
  assert.equal(store.of('new').sizeOf(digestOf('one')), 3)
  assert.deepEqual([await store.deleteIdle(), await store.deleteIdle()], [true, false])
  assert.deepEqual([await store.of('old').has(tree), await store.of('new').has(tree)], [false, true])
})

test('a spare tree that is uploaded again stays, even on a full disk or if its stack is removed', async () => {
  const { store, directory, tree, keep } = await withSpareTree()
  await keep(['old'])
  await upload(store.of('old'), directory)
  await keep(['old'])
  assert.equal(await store.deleteIdle(), false)
  await keep([])
  assert.equal(await store.of('old').has(tree), true)
})

test('a context leaves out what .dockerignore names, and the files of build secrets', async () => {
  const kept = { 'src/a.js': '1', 'docs/keep.md': '2' }
  const path = write({ ...kept, 'docs/other.md': '3', 'node_modules/x/y': '4', 'src/a.log': '5', token: '6' })
  const ignore = 'node_modules\n**/*.log\ndocs\n!docs/keep.md'
  assert.equal(
    await new ProjectFiles().add({ path, kind: 'context', ignore, without: [join(path, 'token')] }),
    await new LocalTrees().addDirectory(write(kept), ALL),
  )
})

test('a shipped file can be read by every user of a container', async () => {
  const path = join(write({ 'app.conf': 'one', other: 'two' }), 'app.conf')
  fs.chmodSync(path, 0o600)
  const expected = write({ 'app.conf': 'one' })
  fs.chmodSync(join(expected, 'app.conf'), 0o644)
  assert.equal(
    await new ProjectFiles().add({ path, kind: 'file', ignore: '' }),
    await new LocalTrees().addDirectory(expected, ALL),
  )
})

test('uploads survive a clock that shows 1970, and then next year', async () => {
  const clock = systemClock()
  const store = new FileStore({ root: newDirectory(), clock, roomBytes: async () => 1 << 30 })
  {
    using _behind = jumpClock(clock, HOUR_MS - Date.now())
    await upload(store.of('shop'), write({ a: 'one' }))
  }
  using _ahead = jumpClock(clock, YEAR_MS)
  await store.collect(['shop'])
  assert.equal(store.of('shop').sizeOf(digestOf('one')), 3)
})
