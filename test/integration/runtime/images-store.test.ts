/** Archives, names, removal, root filesystems and crashes of the image store, on the real kernel. */
import assert from 'node:assert/strict'
import { execFileSync, spawn } from 'node:child_process'
import { once } from 'node:events'
import {
  createReadStream,
  existsSync,
  lstatSync,
  mkdirSync,
  readFileSync,
  readdirSync,
  rmSync,
  statfsSync,
  statSync,
  unlinkSync,
  writeFileSync,
} from 'node:fs'
import { join } from 'node:path'
import { Readable } from 'node:stream'
import { after, before, describe, test } from 'node:test'
import { checkedJson, parseCheckedJson } from '../../../src/shared/base/checked-file.ts'
import { hasCode } from '../../../src/shared/base/errors.ts'
import { mountPointsBelow } from '../../../src/runtime/layers/overlay-mount.ts'
import { eventually } from '../../kit/cluster.ts'
import {
  busyboxArchive,
  createScratchArea,
  importBusybox,
  lines,
  openStore,
  startRegistry,
  type Store,
  type ScratchArea,
} from './images-fixture.ts'

const EXT4_MAGIC = 0xef53
const all = { filters: new Map<string, readonly string[]>() }

async function toFile(stream: Readable, path: string): Promise<string> {
  writeFileSync(path, Buffer.concat((await stream.toArray()) as Buffer[]))
  return path
}

/** A layer archive with these files (content, or null for a directory). */
function layerArchive(place: ScratchArea, name: string, files: Readonly<Record<string, string | null>>): string {
  const tree = join(place.directory, name)
  mkdirSync(tree)
  for (const [path, content] of Object.entries(files)) {
    mkdirSync(join(tree, content === null ? path : join(path, '..')), { recursive: true })
    if (content !== null) writeFileSync(join(tree, path), content)
  }
  execFileSync('tar', ['-C', tree, '-cf', `${tree}.tar`, '.'])
  return `${tree}.tar`
}

/** A Docker archive (as `docker save` of version 20 writes it) of uncompressed layers. */
function dockerArchive(place: ScratchArea, name: string, layers: readonly string[], tags: readonly string[]): string {
  const tree = join(place.directory, `${name}-archive`)
  mkdirSync(tree)
  const digests = layers.map((layer) => execFileSync('sha256sum', [layer], { encoding: 'utf8' }).slice(0, 64))
  for (const [index, layer] of layers.entries()) {
    mkdirSync(join(tree, `l${index}`))
    // A layer that occurred before is a link to it, as Docker writes it.
    const first = digests.indexOf(digests[index] ?? '')
    execFileSync(
      first === index ? 'cp' : 'ln',
      first === index
        ? [layer, join(tree, `l${index}/layer.tar`)]
        : ['-s', `../l${first}/layer.tar`, join(tree, `l${index}/layer.tar`)],
    )
  }
  writeFileSync(
    join(tree, 'config.json'),
    JSON.stringify({
      architecture: 'amd64',
      os: 'linux',
      config: { Cmd: ['/bin/sh'] },
      created: '2024-01-02T03:04:05Z',
      rootfs: { type: 'layers', diff_ids: digests.map((digest) => `sha256:${digest}`) },
    }),
  )
  writeFileSync(
    join(tree, 'manifest.json'),
    JSON.stringify([
      { Config: 'config.json', RepoTags: tags, Layers: layers.map((_layer, index) => `l${index}/layer.tar`) },
    ]),
  )
  execFileSync('tar', ['-C', tree, '-cf', `${tree}.tar`, '.'])
  return `${tree}.tar`
}

describe('archives', () => {
  let place: ScratchArea
  let store: Store
  let id: string

  before(async () => {
    place = createScratchArea()
    store = await openStore(place, 'data')
    id = await importBusybox(place, store, 'demo/web:1')
  })
  after(() => place.leave())

  test('what is saved loads elsewhere as the same image, also compressed in each way', async () => {
    await store.images.tag(id, 'demo/web:2')
    const archive = await toFile(await store.images.save(['demo/web'], {}), join(place.directory, 'saved.tar'))
    for (const [tool, suffix] of [
      ['gzip', 'gz'],
      ['bzip2', 'bz2'],
      ['xz', 'xz'],
      ['zstd', 'zst'],
    ] as const) {
      execFileSync(tool, ['-qk', archive])
      const other = await openStore(place, `load-${suffix}`)
      const seen = lines()
      assert.deepEqual(await other.images.load(createReadStream(`${archive}.${suffix}`), { progress: seen.sink }), [
        'demo/web:1',
        'demo/web:2',
      ])
      assert.deepEqual(seen.statuses().slice(-2), ['Loaded image: demo/web:1\n', 'Loaded image: demo/web:2\n'])
      assert.ok(seen.statuses().includes('Loading layer'))
      assert.equal(other.images.resolve('demo/web:2').id, id)
      assert.equal(other.images.resolve('demo/web:2').manifestDigest, store.images.resolve(id).manifestDigest)
    }
  })

  test('skopeo reads what is saved, and its own formats load', async () => {
    const archive = await toFile(await store.images.save(['demo/web:1'], {}), join(place.directory, 'for-skopeo.tar'))
    const layout = join(place.directory, 'oci.tar')
    execFileSync('skopeo', ['copy', `docker-archive:${archive}:demo/web:1`, `oci-archive:${layout}:from-skopeo:3`], {
      stdio: 'ignore',
    })
    const other = await openStore(place, 'skopeo')
    assert.deepEqual(await other.images.load(createReadStream(layout), {}), ['from-skopeo:3'])
    assert.deepEqual(other.images.resolve('from-skopeo:3').diffIds, store.images.resolve(id).diffIds)
  })

  test('whiteouts hide, opaque directories replace, and replaced directories show nothing old', async () => {
    const base = layerArchive(place, 'base', { 'a/one': '1', 'a/two': '2', 'b/old': 'old', 'c/old': 'old', gone: 'x' })
    const top = layerArchive(place, 'top', {
      'a/.wh.one': '',
      'b/.wh..wh..opq': '',
      'b/new': 'new',
      '.wh.c': '',
      'c/new': 'new',
      '.wh.gone': '',
    })
    await store.images.load(createReadStream(dockerArchive(place, 'whiteouts', [base, top, base], ['whiteouts:1'])), {})
    await store.images.load(createReadStream(dockerArchive(place, 'whiteouts2', [base, top], ['whiteouts:2'])), {})
    const rootfs = await store.snapshots.prepareRootfs('w', store.images.resolve('whiteouts:2').id)
    store.snapshots.mountRootfs(rootfs)
    assert.deepEqual(
      readdirSync(rootfs.merged)
        .filter((name) => !['.dockerenv', 'dev', 'etc', 'proc', 'sys'].includes(name))
        .sort(),
      ['a', 'b', 'c'],
    )
    assert.deepEqual(readdirSync(join(rootfs.merged, 'a')), ['two'])
    assert.deepEqual(readdirSync(join(rootfs.merged, 'b')), ['new'])
    assert.deepEqual(readdirSync(join(rootfs.merged, 'c')), ['new'])
    await store.snapshots.remove('w')
    assert.equal(store.images.resolve('whiteouts:1').chainIds.length, 3)
  })

  test('a whiteout behind a symbolic link does not reach out of the layer', async () => {
    const tree = join(place.directory, 'evil')
    mkdirSync(join(tree, 'first'), { recursive: true })
    execFileSync('ln', ['-s', place.directory, join(tree, 'link')])
    execFileSync('sh', [
      '-c',
      `cd ${tree} && tar -cf ../evil.tar link && mkdir -p real && touch real/.wh.victim && tar --transform 's,^real,link,' -rf ../evil.tar real/.wh.victim`,
    ])
    writeFileSync(join(place.directory, 'victim'), 'alive')
    await assert.rejects(store.images.import(createReadStream(join(place.directory, 'evil.tar')), {}), (error) =>
      hasCode(error, 'bad-whiteout'),
    )
    assert.equal(readFileSync(join(place.directory, 'victim'), 'utf8'), 'alive')
  })

  test('corrupt, short and foreign archives are refused and leave nothing', async () => {
    const archive = readFileSync(
      await toFile(await store.images.save(['demo/web:1'], {}), join(place.directory, 'whole.tar')),
    )
    const other = await openStore(place, 'refusing')
    const at = archive.indexOf('busybox') + 100_000
    const flipped = Buffer.from(archive)
    flipped[at] = (flipped[at] ?? 0) ^ 1
    const load = (content: Buffer): Promise<unknown> =>
      other.images.load(Readable.from([content], { objectMode: false }), {})
    await assert.rejects(load(flipped), (error) => hasCode(error, 'wrong-digest'))
    await assert.rejects(
      load(archive.subarray(0, archive.length >> 1)),
      (error) => hasCode(error, 'bad-archive') && /unexpected EOF/.test(error.message),
    )
    await assert.rejects(
      load(Buffer.from('this is no archive of anything at all, but it is long enough to look like one'.repeat(20))),
      (error) => hasCode(error, 'bad-archive'),
    )
    await assert.rejects(
      load(readFileSync(busyboxArchive(place, 'no manifest'))),
      (error) => hasCode(error, 'bad-archive') && /manifest\.json/.test(error.message),
    )
    assert.equal(other.images.list(all).length, 0)
    for (const directory of ['content/ingest', 'content/sha256', 'overlay2/layers', 'overlay2/unfinished'])
      assert.deepEqual(readdirSync(join(other.dataRoot, directory)), [], directory)
  })

  test('a full disk is reported, and existing images are kept', async () => {
    const disk = join(place.directory, 'small')
    mkdirSync(disk)
    execFileSync('mount', ['-t', 'tmpfs', '-o', 'size=6m', 'tmpfs', disk])
    place.onLeave(() => void execFileSync('umount', ['-l', disk]))
    const other = await openStore(place, 'small')
    await importBusybox(place, other, 'fits:1')
    const names = (): readonly string[] => other.images.list(all).flatMap((image) => image.RepoTags ?? [])
    await assert.rejects(
      importBusybox(place, other, 'too-big:1', 4_000_000),
      (error) => hasCode(error, 'no-space') && /no space left on device/i.test(error.message),
    )
    assert.deepEqual(names(), ['fits:1'])
    await other.snapshots.prepareRootfs('c', other.images.resolve('fits:1').id)
  })
})

describe('names and removal', () => {
  let place: ScratchArea
  let store: Store
  before(async () => {
    place = createScratchArea()
    store = await openStore(place, 'data')
  })
  after(() => place.leave())

  test('removing the last name removes the image and its layers', async () => {
    const id = await importBusybox(place, store, 'a:1')
    await store.images.tag('a:1', 'a:2')
    assert.deepEqual(await store.images.remove('a:1', { force: false, prune: true }), [{ Untagged: 'a:1' }])
    const layer = store.images.resolve(id).chainIds[0]
    assert.deepEqual(await store.images.remove('a:2', { force: false, prune: true }), [
      { Untagged: 'a:2' },
      { Deleted: id },
      { Deleted: layer },
    ])
    assert.deepEqual(readdirSync(join(store.dataRoot, 'content/sha256')), [])
    assert.throws(() => store.images.resolve('a:2'), /^EssaimError: No such image: a:2$/)
  })

  test('an image in several repositories is not removed by id unless forced', async () => {
    const id = await importBusybox(place, store, 'b:1')
    await store.images.tag('b:1', 'c:1')
    await assert.rejects(
      store.images.remove(id, { force: false, prune: true }),
      (error) =>
        hasCode(error, 'image-has-tags') &&
        /\(must be forced\) - image is referenced in multiple repositories$/.test(error.message),
    )
    const removed = await store.images.remove(id.slice(7, 19), { force: true, prune: true })
    assert.deepEqual(removed.slice(0, 3), [{ Untagged: 'b:1' }, { Untagged: 'c:1' }, { Deleted: id }])
  })

  test('an image of a stopped container needs force to remove, and one of a running container cannot be removed', async () => {
    const id = await importBusybox(place, store, 'd:1')
    store.users.set(id, [{ containerId: 'a'.repeat(64), running: true }])
    await assert.rejects(
      store.images.remove('d:1', { force: false, prune: true }),
      /conflict: unable to remove repository reference "d:1" \(must force\) - container aaaaaaaaaaaa is using its referenced image [a-f0-9]{12}$/,
    )
    await assert.rejects(
      store.images.remove(id, { force: true, prune: true }),
      /\(cannot be forced\) - image is being used by running container aaaaaaaaaaaa$/,
    )
    store.users.set(id, [{ containerId: 'b'.repeat(64), running: false }])
    const rootfs = await store.snapshots.prepareRootfs('b'.repeat(64), id)
    assert.deepEqual((await store.images.remove(id, { force: true, prune: true })).at(-1), { Deleted: id })
    // The image's layers stay until the container is removed.
    store.snapshots.mountRootfs(rootfs)
    assert.ok(existsSync(join(rootfs.merged, 'bin/busybox')))
    await store.snapshots.remove('b'.repeat(64))
    store.users.clear()
    await importBusybox(place, store, 'e:1')
    await store.images.remove('e:1', { force: false, prune: true })
    assert.deepEqual(readdirSync(join(store.dataRoot, 'overlay2/layers')), [])
  })

  test('filters choose among images', async () => {
    await importBusybox(place, store, 'f/one:1')
    await importBusybox(place, store, 'f/two:2')
    const names = (filters: Record<string, string[]>): readonly (string | undefined)[] =>
      store.images
        .list({ filters: new Map(Object.entries(filters)) })
        .map((image) => image.RepoTags?.[0])
        .sort()
    assert.deepEqual(names({ reference: ['f/*:1'] }), ['f/one:1'])
    assert.deepEqual(names({ reference: ['f/two'] }), ['f/two:2'])
    assert.deepEqual(names({ label: ['made=here'] }), ['f/one:1', 'f/two:2'])
    assert.deepEqual(names({ label: ['made=there'] }), [])
    assert.deepEqual(names({ dangling: ['true'] }), [])
    assert.deepEqual(names({ until: ['1h'] }), [])
    assert.throws(() => names({ nonsense: ['1'] }), /invalid filter 'nonsense'/)
  })
})

describe('root filesystems', () => {
  let place: ScratchArea
  let store: Store
  let id: string
  before(async () => {
    place = createScratchArea()
    store = await openStore(place, 'data')
    id = await importBusybox(place, store, 'root:1')
  })
  after(() => place.leave())

  test('changes, size, export and commit see what the container wrote, and only that', async () => {
    const rootfs = await store.snapshots.prepareRootfs('c1', id)
    store.snapshots.mountRootfs(rootfs)
    assert.deepEqual(await store.snapshots.changes('c1'), [])
    writeFileSync(join(rootfs.merged, 'etc/new'), 'hello')
    writeFileSync(join(rootfs.merged, 'etc/marker'), 'changed')
    unlinkSync(join(rootfs.merged, 'bin/ls'))
    assert.deepEqual(await store.snapshots.changes('c1'), [
      { Path: '/bin', Kind: 0 },
      { Path: '/bin/ls', Kind: 2 },
      { Path: '/etc', Kind: 0 },
      { Path: '/etc/marker', Kind: 0 },
      { Path: '/etc/new', Kind: 1 },
    ])
    assert.equal(await store.snapshots.writableSize('c1'), 12)
    const committed = await store.images.commit({
      containerId: 'c1',
      parentId: id,
      config: { Cmd: ['true'] },
      createdBy: 'sh',
      reference: 'committed:1',
      comment: 'why',
    })
    await store.snapshots.unmountRootfs('c1')
    const exported = execFileSync('tar', ['-t'], {
      input: readFileSync(await toFile(await store.snapshots.exportTar('c1'), join(place.directory, 'export.tar'))),
      encoding: 'utf8',
    }).split('\n')
    assert.ok(exported.includes('etc/new') && exported.includes('bin/busybox') && !exported.includes('bin/ls'))
    assert.equal(store.snapshots.isMounted('c1'), false)
    await store.snapshots.remove('c1')

    const second = await store.snapshots.prepareRootfs('c2', committed)
    store.snapshots.mountRootfs(second)
    assert.equal(readFileSync(join(second.merged, 'etc/marker'), 'utf8'), 'changed')
    assert.equal(existsSync(join(second.merged, 'bin/ls')), false)
    assert.deepEqual(
      store.images.history('committed:1').map((item) => [item.Id === committed || item.Id === id, item.Comment]),
      [
        [true, 'why'],
        [true, ''],
      ],
    )
    await store.snapshots.remove('c2')
    await assert.rejects(store.images.remove(id, { force: true, prune: true }), /image has dependent child images/)
  })

  test("a link in the image cannot redirect the engine's mounts outside the root", async () => {
    const tree = join(place.directory, 'links')
    mkdirSync(join(tree, 'bin'), { recursive: true })
    execFileSync('sh', ['-c', `ln -s ${place.directory} ${tree}/etc && tar -C ${tree} -cf ${tree}.tar .`])
    const linked = await store.images.import(createReadStream(`${tree}.tar`), { reference: 'links:1' })
    const rootfs = await store.snapshots.prepareRootfs('l', linked)
    store.snapshots.mountRootfs(rootfs)
    assert.ok(lstatSync(join(rootfs.merged, 'etc')).isDirectory())
    assert.equal(existsSync(join(place.directory, 'resolv.conf')), false)
    await store.snapshots.remove('l')
  })

  test('the maximum number of layers can be mounted under a long data root', async () => {
    const long = await openStore(place, 'a-very-long-name-for-a-data-root-so-that-options-do-not-fit-into-a-page')
    const layers = Array.from({ length: 120 }, (_unused, index) =>
      layerArchive(place, `many-${index}`, { [`f${index}`]: String(index) }),
    )
    await long.images.load(createReadStream(dockerArchive(place, 'many', layers, ['many:1'])), {})
    const rootfs = await long.snapshots.prepareRootfs('m', long.images.resolve('many:1').id)
    long.snapshots.mountRootfs(rootfs)
    assert.equal(
      readFileSync(join(rootfs.merged, 'f0'), 'utf8') + readFileSync(join(rootfs.merged, 'f119'), 'utf8'),
      '0119',
    )
    await long.snapshots.remove('m')
  })

  test('a start mounts once, exclusively and off the main thread, and reports failures', async () => {
    const rootfs = await store.snapshots.prepareRootfs('later', id)
    const mounting = store.snapshots.mountRootfsLater(rootfs)
    assert.throws(
      () => store.snapshots.mountRootfs(rootfs),
      (error) => hasCode(error, 'rootfs-busy'),
    )
    await mounting
    assert.ok(store.snapshots.isMounted('later'))
    await store.snapshots.mountRootfsLater(rootfs)
    assert.equal(mountPointsBelow(place.directory).filter((path) => path === rootfs.merged).length, 1)
    await store.snapshots.unmountRootfs('later')
    rmSync(rootfs.workDir, { recursive: true })
    await assert.rejects(
      store.snapshots.mountRootfsLater(rootfs),
      (error) => hasCode(error, 'overlay-mount-failed') && /ENOENT/.test(String(error)),
    )
    await store.snapshots.remove('later')
  })

  test('ext4 is asked to keep the files of one container apart from those of others', () => {
    const directory = join(place.directory, 'data/overlay2/containers')
    if (statfsSync(directory).type !== EXT4_MAGIC) return
    assert.match(execFileSync('lsattr', ['-d', directory], { encoding: 'utf8' }), /^\S*T/)
  })

  test('another process finds mounted root filesystems again', async () => {
    const rootfs = await store.snapshots.prepareRootfs('again', id)
    store.snapshots.mountRootfs(rootfs)
    writeFileSync(join(rootfs.merged, 'kept'), 'yes')
    const { images, snapshots } = await openStore(place, 'data')
    assert.ok(snapshots.isMounted('again'))
    assert.deepEqual(await snapshots.prepareRootfs('again', id), rootfs)
    assert.equal(readFileSync(join(rootfs.merged, 'kept'), 'utf8'), 'yes')
    assert.equal(images.resolve('root:1').id, id)
    await snapshots.remove('again')
    assert.equal(existsSync(rootfs.upperDir), false)
  })

  test('a layer that a power cut may have harmed is unpacked again from its blob', async () => {
    const directory = join(store.dataRoot, 'overlay2/layers', store.images.resolve(id).chainIds[0]?.slice(7) ?? '')
    const record = parseCheckedJson(readFileSync(join(directory, 'layer.json'), 'utf8')) as object
    writeFileSync(join(directory, 'layer.json'), checkedJson({ ...record, synced: false, bootId: 'an-earlier-boot' }))
    rmSync(join(directory, 'diff/bin/busybox'))
    const reopened = await openStore(place, 'data')
    assert.ok(statSync(join(directory, 'diff/bin/busybox')).size > 0)
    assert.equal(reopened.images.resolve('root:1').id, id)
  })
})

test('a directory without an entry in its layer keeps the owner and mode from below', async (t) => {
  const place = createScratchArea()
  t.after(() => place.leave())
  const script = `cd "$0"; mkdir -p lower/{tmp,home/app,named,gone} middle upper/{tmp,home/app/new,named,gone}
    chmod 1777 lower/{tmp,named,gone}; chown 1000:1001 lower/home/app; chmod 750 lower/home/app
    head -c 20M /dev/urandom >lower/large
    touch middle/.wh.gone upper/{tmp,home/app/new,named,gone}/file
    tar -C lower -cf lower.tar .; tar -C middle -cf middle.tar .wh.gone
    tar -C upper -cf upper.tar --no-recursion {tmp,home/app/new,named,gone}/file named`
  execFileSync('bash', ['-ec', `umask 022; ${script}`, place.directory])
  const layers = ['lower', 'middle', 'upper'].map((name) => join(place.directory, `${name}.tar`))
  const name = `${(await startRegistry(place)).host}/implied:1`
  const loader = await openStore(place, 'loader')
  const puller = await openStore(place, 'puller')
  await loader.images.load(createReadStream(dockerArchive(place, 'implied', layers, [name])), {
    progress: lines().sink,
  })
  await loader.images.push(name, { progress: lines().sink })
  // A pull unpacks the small layers before the large one below them.
  await puller.images.pull(name, { progress: lines().sink })
  for (const { images, snapshots } of [loader, puller]) {
    const rootfs = await snapshots.prepareRootfs('c1', images.resolve(name).id)
    snapshots.mountRootfs(rootfs)
    const paths = ['tmp', 'home/app', 'home/app/new', 'named', 'gone']
    assert.equal(
      execFileSync('stat', ['--printf', '%a %u:%g, ', ...paths], { cwd: rootfs.merged, encoding: 'utf8' }),
      '1777 0:0, 750 1000:1001, 755 0:0, 755 0:0, 755 0:0, ',
    )
    await snapshots.remove('c1')
    assert.deepEqual((await images.check(t.signal)).Findings, [])
  }
})

test('an image whose layer cannot be unpacked again on a full disk stays, and is repaired when there is room', async () => {
  const place = createScratchArea()
  try {
    const disk = join(place.directory, 'small')
    mkdirSync(disk)
    execFileSync('mount', ['-t', 'tmpfs', '-o', 'size=16m', 'small', disk])
    const first = await openStore(place, 'small')
    const id = await importBusybox(place, first, 'kept:1')
    await first.images.stop()
    rmSync(join(disk, 'overlay2/layers'), { recursive: true })
    assert.throws(() => writeFileSync(join(disk, 'filler'), Buffer.alloc(16 << 20)), { code: 'ENOSPC' })
    const { images, snapshots } = await openStore(place, 'small')
    assert.equal(images.resolve('kept:1').id, id)
    await assert.rejects(snapshots.prepareRootfs('c', id), { code: 'layer-missing' })
    rmSync(join(disk, 'filler'))
    await eventually('the layer', async () => images.resolve('kept:1').size > 0)
    await snapshots.prepareRootfs('c', id)
  } finally {
    await place.leave()
  }
})

describe('SIGKILL', () => {
  test('SIGKILL in the middle of a load, at many instants, leaves whole images or none', async () => {
    const place = createScratchArea()
    try {
      const source = await openStore(place, 'source')
      await importBusybox(place, source, 'kill:1', 2_000_000)
      const archive = await toFile(await source.images.save(['kill:1'], {}), join(place.directory, 'kill.tar'))
      const content = readFileSync(archive)
      for (const share of [0.1, 0.5, 0.9, 0.999, 1]) {
        const root = join(place.directory, `killed-${share}`)
        await loadUntilKilled(root, content, share)
        const after = await openStore(place, `killed-${share}`)
        for (const image of after.images.list(all)) {
          assert.deepEqual(image.RepoTags, ['kill:1'])
          await after.snapshots.prepareRootfs('c', image.Id)
          after.snapshots.mountRootfs(after.snapshots.find('c') ?? assert.fail('no root filesystem'))
          await after.snapshots.remove('c')
        }
        if (after.images.list(all).length === 0) {
          for (const directory of ['content/ingest', 'content/sha256', 'overlay2/layers'])
            assert.deepEqual(readdirSync(join(root, directory)), [], directory)
        }
        assert.deepEqual(await after.images.load(createReadStream(archive), {}), ['kill:1'])
      }
    } finally {
      await place.leave()
    }
  })
})

/** Loads an archive in another process, and kills it after a part of the archive or right after its end. */
async function loadUntilKilled(dataRoot: string, archive: Buffer, share: number): Promise<void> {
  const program = `
    import { createImages } from '${join(import.meta.dirname, '../../../src/runtime/image/index.ts')}'
    import { systemClock } from '${join(import.meta.dirname, '../../../src/shared/base/clock.ts')}'
    import { silentLogger } from '${join(import.meta.dirname, '../../../src/shared/base/logger.ts')}'
    const { images } = createImages({ dataRoot: ${JSON.stringify(dataRoot)}, clock: systemClock(), logger: silentLogger, usersOf: () => [] })
    await images.start()
    process.stdout.write('ready')
    await images.load(process.stdin, { progress: () => process.stdout.write('.') })
  `
  const child = spawn(process.execPath, ['--input-type=module', '-e', program], { stdio: ['pipe', 'pipe', 'inherit'] })
  const exited = once(child, 'exit')
  child.stdin.on('error', () => undefined)
  await once(child.stdout, 'data')
  const part = archive.subarray(0, Math.floor(archive.length * share))
  await new Promise<void>((resolve) => child.stdin.write(part, () => resolve()))
  if (share === 1) child.stdin.end()
  if (share === 1) await Promise.race([once(child.stdout, 'data'), exited])
  child.kill('SIGKILL')
  await exited
}
