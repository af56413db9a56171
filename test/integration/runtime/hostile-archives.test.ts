/**
 * Hostile layers and image archives change nothing outside the target, leave no partial files, and give a clear error.
 */
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { createHash } from 'node:crypto'
import {
  chmodSync,
  existsSync,
  lstatSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  readlinkSync,
  rmSync,
  writeFileSync,
} from 'node:fs'
import { join } from 'node:path'
import { Readable } from 'node:stream'
import { after, before, describe, test } from 'node:test'
import { EssaimError } from '../../../src/shared/base/errors.ts'
import { seededRandom } from '../../../src/shared/base/random.ts'
import { unpackLayer } from '../../../src/runtime/layers/unpack.ts'
import { createScratchArea, openStore } from './images-fixture.ts'
import { eventually } from '../../kit/cluster.ts'
import { mutated, paxRecords, rawMember, rawTar, type RawMember } from '../../kit/raw-tar.ts'

const SEED = Number(process.env['ESSAIM_TEST_SEED'] ?? 5)
/** Each mutation needs a process, so their number is small. */
const MUTATIONS = Number(process.env['ESSAIM_FUZZ_RUNS'] ?? 60)

const root = mkdtempSync('/tmp/essaim-hostile-')
const outside = join(root, 'outside')
const evil = 'evil'
/** GNU tar drops these characters from the names in pax headers. They are too many for a ustar header. */
const TAGS = '\u{E0001}'.repeat(26)

before(() => {
  mkdirSync(outside)
  writeFileSync(join(outside, 'victim'), 'safe')
  chmodSync(outside, 0o755)
})
after(() => {
  if (existsSync(join(root, 'small'))) execFileSync('umount', ['--lazy', join(root, 'small')])
  rmSync(root, { recursive: true, force: true })
})

/** Fails when anything outside the target was touched. */
function assertUntouched(what: string): void {
  const directory = lstatSync(outside)
  assert.deepEqual([readdirSync(outside), directory.mode & 0o7777, directory.uid], [['victim'], 0o755, 0], what)
  const victim = lstatSync(join(outside, 'victim'))
  assert.deepEqual(
    [readFileSync(join(outside, 'victim'), 'utf8'), victim.mode & 0o7777, victim.uid, victim.nlink],
    ['safe', 0o644, 0, 1],
    what,
  )
}

/** @returns the code of the error, or `unpacked` */
async function unpackInto(directory: string, archive: Buffer): Promise<string> {
  mkdirSync(directory)
  try {
    await unpackLayer({ archive: Readable.from([archive]), directory, diffId: undefined })
    return 'unpacked'
  } catch (error) {
    if (!(error instanceof EssaimError)) throw error
    return error.code
  }
}

const out = { absolute: outside, relative: '../outside' }
const link = (name: string, target: string): RawMember => ({ name, type: '2', link: target })
const hard = (name: string, target: string): RawMember => ({ name, type: '1', link: target })
const file = (name: string, pax?: Readonly<Record<string, string>>): RawMember => ({
  name,
  data: evil,
  ...(pax === undefined ? {} : { pax }),
})
const directory = (name: string): RawMember => ({ name, type: '5', mode: 0o777, uid: 1234 })

describe('a layer that tries to write outside its directory', () => {
  const attacks: readonly (readonly [string, readonly RawMember[], string])[] = [
    ['by a name with ..', [file('../outside/victim')], 'bad-archive'],
    ['by an absolute name', [file(`${out.absolute}/victim`)], 'unpacked'],
    ['by a pax path', [file('x', { path: '../outside/victim' })], 'bad-archive'],
    [
      'by a pax path for all',
      [{ name: 'g', type: 'g', data: paxRecords({ path: '../outside/victim' }) }, file('x')],
      'unpacked',
    ],
    [
      'by the name of a sparse file',
      [
        file('x', {
          'GNU.sparse.major': '1',
          'GNU.sparse.minor': '0',
          'GNU.sparse.name': '../outside/victim',
          'GNU.sparse.realsize': '4',
        }),
      ],
      'bad-archive',
    ],
    ['through an absolute link', [link('l', out.absolute), file('l/victim')], 'bad-archive'],
    ['through a relative link', [link('l', out.relative), file('l/victim')], 'bad-archive'],
    ['through a link to a link', [link('a', 'b'), link('b', out.relative), file('a/victim')], 'bad-archive'],
    [
      'through a link of a pax header',
      [{ ...link('l', 'here'), pax: { linkpath: out.absolute } }, file('l/victim')],
      'bad-archive',
    ],
    ['by a file in place of a link', [link('l', `${out.absolute}/victim`), file('l')], 'unpacked'],
    ['by a hard link to an absolute name', [hard('h', `${out.absolute}/victim`), file('h')], 'bad-archive'],
    ['by a hard link with ..', [hard('h', `${out.relative}/victim`), file('h')], 'bad-archive'],
    ['by a hard link to a link', [link('l', `${out.absolute}/victim`), hard('h', 'l'), file('h')], 'unpacked'],
    ['by the mode and owner of a directory that becomes a link', [directory('d'), link('d', out.absolute)], 'unpacked'],
    [
      'by the mode and owner of a link that becomes a directory',
      [link('d', out.absolute), directory('d'), file('d/victim')],
      'unpacked',
    ],
    ['by a whiteout through a link', [link('l', out.absolute), file('l/.wh.victim')], 'bad-whiteout'],
    ['by an opaque mark through a link', [link('l', out.absolute), file('l/.wh..wh..opq')], 'bad-whiteout'],
    ['by a whiteout of the directory above', [file('.wh...')], 'bad-whiteout'],
    ['by a whiteout in the directory above', [file('../outside/.wh.victim')], 'bad-archive'],
  ]
  for (const [name, members, code] of attacks) {
    test(name, async () => {
      assert.equal(await unpackInto(join(root, name.replaceAll(/\W/g, '-')), rawTar(...members)), code)
      assertUntouched(name)
    })
  }
})

test('of several entries with one name, the last one counts, as in Docker', async () => {
  const kinds: readonly (readonly [string, (name: string) => RawMember])[] = [
    ['file', file],
    ['directory', directory],
    ['file', (name) => hard(name, 'plain')],
    [out.absolute, (name) => hard(name, './outward')],
    ...['plain', out.absolute, out.relative].map((target) => [target, (name: string) => link(name, target)] as const),
  ]
  const cases = kinds.flatMap((first) => kinds.flatMap((second) => kinds.map((last) => ({ first, second, last }))))
  const members = cases.flatMap(({ first, second, last }, at) => [
    first[1](`${at}`),
    second[1](`./${at}`),
    last[1](`/${at}`),
  ])
  const target = join(root, 'repeated')
  const archive = rawTar(file('plain'), link('outward', out.absolute), ...members, file('outward'))
  assert.equal(await unpackInto(target, archive), 'unpacked')
  const kindOf = (path: string): string =>
    lstatSync(path).isSymbolicLink() ? readlinkSync(path) : lstatSync(path).isFile() ? 'file' : 'directory'
  assert.deepEqual(
    cases.map((_, at) => kindOf(join(target, `${at}`))),
    cases.map(({ last }) => last[0]),
  )
  assertUntouched('repeated names')
})

test('the mode of a replaced directory does not reach the target of a link, however the name is spelled', async () => {
  const names = ['a/d', 'a//d', 'a/./d', 'alias/d']
  for (const target of [out.absolute, `${out.absolute}/victim`, `../${out.relative}/victim`])
    for (const [first, second] of names.flatMap((first) => names.map((second) => [first, second] as const)))
      for (const prefix of ['', TAGS]) {
        const outward = (name: string, to: string): RawMember => ({ ...link(name, ''), pax: { linkpath: prefix + to } })
        // The setuid bit and the last link make tar set the directory's mode only after it has created all links.
        const replaced = { ...directory(first), mode: 0o4777 }
        const members = [directory('a'), link('alias', 'a'), replaced, directory('e'), outward(second, target)]
        const result = await unpackInto(join(root, 'stale'), rawTar(...members, outward('e/z', '/nowhere')))
        assertUntouched(`${first}, then ${second} to ${prefix}${target}: ${result}`)
        rmSync(join(root, 'stale'), { recursive: true })
      }
})

test('tar unpacks long names with exactly the characters that were checked', async () => {
  const target = join(root, 'tags')
  const smuggler = { name: 'x', pax: { path: `f/${TAGS}` }, data: rawMember(file('smuggled')) }
  const long = { ...link('x', ''), pax: { path: `l${TAGS}`, linkpath: `${TAGS}/x`, mtime: '1.5' } }
  assert.equal(await unpackInto(target, rawTar(smuggler, long)), 'unpacked')
  assert.deepEqual(readdirSync(target, { recursive: true }).sort(), ['f', `f/${TAGS}`, `l${TAGS}`])
  assert.equal(readlinkSync(join(target, `l${TAGS}`)), `${TAGS}/x`)
  assert.equal(lstatSync(join(target, `l${TAGS}`)).mtimeMs, 1_500)
})

test('links that point outside keep their targets, owners and times, and so do their directories', async () => {
  const from = mkdtempSync(join(root, 'from-'))
  const to = mkdtempSync(join(root, 'to-'))
  const script = `cd ${from} && mkdir -p a/b && n=0 && for target in / .. ../.. /... a/../b/ ./..a "$(printf '/\\377')"; do
      n=$((n + 1)) && ln -s "$target" $n && ln -s "$target" "a/b/$(printf '\\376')$n"; done &&
    chown -hR 12:34 a && find . -exec touch -h -d 1960-01-01 {} + && tar -cf - .`
  await unpackLayer({ archive: Readable.from([execFileSync('sh', ['-c', script])]), directory: to, diffId: undefined })
  const list = (cwd: string): readonly string[] =>
    execFileSync('find', ['-printf', '%p %y %l %U %G %T@\n'], { cwd, encoding: 'latin1' }).split('\n').sort()
  assert.deepEqual(list(to), list(from))
})

for (const format of ['--format=gnu', '--format=pax --sparse-version=0.1', '--format=pax --sparse-version=1.0']) {
  test(`sparse files, long names and odd times are unpacked from an archive of tar ${format}`, async () => {
    const from = mkdtempSync(join(root, 'from-'))
    const to = mkdtempSync(join(root, 'to-'))
    const script = `cd ${from} && truncate -s 1M empty holes ${'é'.repeat(60)} && echo x >${'n'.repeat(200)} && touch -d 1960-01-01 old &&
      for at in $(seq 40); do echo $at | dd of=holes bs=64K seek=$at conv=notrunc status=none; done &&
      tar --sparse ${format} -cf - .`
    const archive = execFileSync('sh', ['-c', script])
    const chunks = Array.from({ length: archive.length / 80 }, (_, at) => archive.subarray(at * 80, at * 80 + 80))
    await unpackLayer({ archive: Readable.from(chunks), directory: to, diffId: undefined })
    execFileSync('diff', ['--recursive', from, to])
    assert.ok(lstatSync(join(to, 'holes')).blocks * 512 < 1 << 20)
    assert.equal(lstatSync(join(to, 'old')).mtimeMs, lstatSync(join(from, 'old')).mtimeMs)
  })
}

test('a whiteout deletes a name that is not UTF-8', async () => {
  const target = join(root, 'bytes')
  assert.equal(await unpackInto(target, rawTar({ name: Buffer.from('\xFF/.wh.\xFE', 'latin1') })), 'unpacked')
  assert.ok(lstatSync(Buffer.from(`${target}/\xFF/\xFE`, 'latin1')).isCharacterDevice())
})

test('extraction of corrupt archives terminates and touches nothing outside', async () => {
  const random = seededRandom(SEED)
  const honest = rawTar(
    directory('d'),
    file('d/f'),
    link('l', '../outside'),
    link('m', 'd'),
    file('d/.wh.gone'),
    hard('h', 'd/f'),
    file('x', { path: 'd/victim' }),
    file('l-victim'),
  )
  let unpacked = 0
  for (let each = 0; each < MUTATIONS; each += 1) {
    const target = join(root, 'mutated')
    if ((await unpackInto(target, mutated(honest, random))) === 'unpacked') unpacked += 1
    assertUntouched(`seed ${SEED}, archive ${each}`)
    assert.deepEqual(
      readdirSync(root).filter((name) => name === 'victim'),
      [],
    )
    rmSync(target, { recursive: true, force: true })
  }
  assert.ok(unpacked < MUTATIONS)
})

test('a layer larger than the disk fails as soon as the disk is full', async () => {
  const small = join(root, 'small')
  mkdirSync(small)
  execFileSync('mount', ['-t', 'tmpfs', '-o', 'size=4m', 'small', small])
  let given = 0
  async function* bomb(): AsyncGenerator<Buffer> {
    // Many other errors of tar must not hide the one about the disk.
    for (let at = 0; at < 100; at += 1) yield rawMember(hard(`h${at}`, 'missing'))
    // The header claims 8 GiB, and the content never ends.
    yield rawTar({ name: 'bomb', size: '77777777777\0' }).subarray(0, 512)
    const chunk = Buffer.alloc(1 << 20)
    for (; given < 8 * 2 ** 30; given += chunk.length) yield chunk
  }
  await assert.rejects(
    unpackLayer({ archive: Readable.from(bomb()), directory: small, diffId: undefined }),
    (error: EssaimError) => error.code === 'no-space' && /no space left on device/.test(error.message),
  )
  assert.ok(given < 2 ** 30, `${given / 2 ** 20} MiB were read`)
})

describe('a forged image archive', () => {
  const place = createScratchArea()
  after(() => place.leave())
  const sha256 = (data: Buffer): string => createHash('sha256').update(data).digest('hex')
  const layer = rawTar(file('f'))
  const config = Buffer.from(
    JSON.stringify({
      architecture: 'amd64',
      os: 'linux',
      rootfs: { type: 'layers', diff_ids: [`sha256:${sha256(layer)}`] },
    }),
  )
  const parts = (manifest: object, rest: Partial<Record<'layer' | 'config', RawMember>> = {}): readonly RawMember[] => [
    rest.layer ?? { name: 'layer.tar', data: layer },
    rest.config ?? { name: 'config.json', data: config },
    {
      name: 'manifest.json',
      data: JSON.stringify([{ Config: 'config.json', RepoTags: ['hostile:1'], Layers: ['layer.tar'], ...manifest }]),
    },
  ]
  const lies: readonly (readonly [string, Buffer, string])[] = [
    ['of a layer outside', rawTar(...parts({ Layers: ['../../../../etc/passwd'] })), 'bad-archive'],
    ['of a config outside', rawTar(...parts({ Config: '/etc/passwd' })), 'bad-archive'],
    [
      'of a layer that is a link to outside',
      rawTar(...parts({}, { layer: link('layer.tar', '/etc/passwd') })),
      'bad-archive',
    ],
    [
      'of a layer that is a link to itself',
      rawTar(...parts({}, { layer: link('layer.tar', 'layer.tar') })),
      'bad-archive',
    ],
    [
      'of the content of a layer',
      rawTar(...parts({}, { layer: { name: 'layer.tar', data: rawTar(file('other')) } })),
      'wrong-diff-id',
    ],
    [
      'of the digest of a blob',
      rawTar({ name: `blobs/sha256/${'0'.repeat(64)}`, data: 'x' }, ...parts({})),
      'wrong-digest',
    ],
    ['of more layers than the config has', rawTar(...parts({ Layers: ['layer.tar', 'layer.tar'] })), 'bad-archive'],
    [
      'with a config of wrong kinds',
      rawTar(
        ...parts(
          {},
          { config: { name: 'config.json', data: config.toString().replace('{', '{"config":{"Labels":[]},') } },
        ),
      ),
      'bad-manifest',
    ],
    [
      'with a manifest nested a million deep',
      rawTar({ name: 'manifest.json', data: '['.repeat(1 << 20) + ']'.repeat(1 << 20) }),
      'bad-archive',
    ],
    [
      'with an index of nonsense',
      rawTar(
        {
          name: 'index.json',
          data: JSON.stringify({
            manifests: [{ mediaType: '', digest: `sha256:${sha256(Buffer.from('{'))}`, size: 1 }],
          }),
        },
        { name: `blobs/sha256/${sha256(Buffer.from('{'))}`, data: '{' },
      ),
      'bad-archive',
    ],
    ['that ends within a blob', rawTar(...parts({})).subarray(0, 700), 'bad-archive'],
  ]
  for (const [name, archive, code] of lies) {
    test(`${name} is refused, and nothing of it stays`, async () => {
      const store = await openStore(place, name.replaceAll(' ', '-'))
      await assert.rejects(store.images.load(Readable.from([archive]), {}), { code })
      for (const path of ['content/sha256', 'content/ingest', 'overlay2/layers'])
        assert.deepEqual(readdirSync(join(store.dataRoot, path)), [], path)
      assert.deepEqual(store.images.list({ filters: new Map() }), [])
    })
  }
  test('loading a forged image archive leaves nothing of large files after a failed extraction', async () => {
    const store = await openStore(place, 'in-vain')
    const data = rawTar({ name: 'large', data: Buffer.alloc(2 << 20) })
    const archive = rawTar(
      { name: 'a', data },
      { name: 'b', data },
      { name: 'c', data: Buffer.alloc(2 << 20, 1) },
      ...parts({}),
    )
    await assert.rejects(store.images.load(Readable.from([archive.subarray(0, 3 << 20)]), {}), { code: 'bad-archive' })
    assert.deepEqual(await store.images.load(Readable.from([archive]), {}), ['hostile:1'])
    await eventually(
      'their deletion',
      async () => readdirSync(join(store.dataRoot, 'overlay2/unfinished')).length === 0,
    )
  })
  test('loading a forged image archive does not affect a valid archive', async () => {
    const store = await openStore(place, 'honest')
    assert.deepEqual(await store.images.load(Readable.from([rawTar(...parts({}))]), {}), ['hostile:1'])
  })
})
