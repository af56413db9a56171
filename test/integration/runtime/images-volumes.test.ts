/** Volumes on the real kernel: mounts by driver options, copy-up from an image, references. */
import assert from 'node:assert/strict'
import { execFileSync, spawn } from 'node:child_process'
import { once } from 'node:events'
import {
  chmodSync,
  chownSync,
  existsSync,
  mkdirSync,
  mkdtempSync,
  readFileSync,
  readdirSync,
  rmSync,
  statSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs'
import { join } from 'node:path'
import { afterEach, beforeEach, test } from 'node:test'
import { systemClock } from '../../../src/shared/base/clock.ts'
import { hasCode } from '../../../src/shared/base/errors.ts'
import { silentLogger } from '../../../src/shared/base/logger.ts'
import { mountPointsBelow, unmountOverlay } from '../../../src/runtime/layers/overlay-mount.ts'
import { Volumes, type VolumeEvent } from '../../../src/runtime/volume/index.ts'
import { createFaults } from '../../kit/basics.ts'

let directory: string
let volumes: Volumes
const open = async (): Promise<Volumes> => {
  const opened = new Volumes({
    dataRoot: join(directory, 'data'),
    clock: systemClock({ keepAlive: false }),
    logger: silentLogger,
    faults: createFaults(),
  })
  await opened.start()
  return opened
}

beforeEach(async () => {
  directory = mkdtempSync('/tmp/essaim-volumes-')
  volumes = await open()
})
afterEach(async () => {
  await volumes.stop()
  for (const path of mountPointsBelow(directory)) unmountOverlay(path)
  rmSync(directory, { recursive: true, force: true })
})

test('a volume is created, found again by another process, and removed with its data', async () => {
  const made = await volumes.create({ Name: 'data', Labels: { a: 'b' } })
  writeFileSync(join(made.Mountpoint, 'file'), 'kept')
  const again = await open()
  assert.deepEqual(again.inspect('data'), made)
  assert.equal(readFileSync(join(again.inspect('data').Mountpoint, 'file'), 'utf8'), 'kept')
  await again.remove('data', { force: false })
  await again.stop()
  assert.equal(existsSync(made.Mountpoint), false)
  assert.throws(() => again.inspect('data'), /^EssaimError: get data: no such volume$/)
  await again.remove('data', { force: true })
})

test('a volume that a container refers to stays', async () => {
  await volumes.create({ Name: 'used' })
  volumes.refer('used', 'c1')
  await assert.rejects(
    volumes.remove('used', { force: true }),
    (error) => hasCode(error, 'volume-in-use') && error.message === 'remove used: volume is in use - [c1]',
  )
  assert.deepEqual(volumes.list(new Map([['dangling', ['true']]])), [])
  volumes.unrefer('used', 'c1')
  await volumes.remove('used', { force: false })
})

test('prune removes unused anonymous volumes, and with all also named ones', async () => {
  const anonymous = await volumes.create({})
  await volumes.create({ Name: 'named' })
  writeFileSync(join(anonymous.Mountpoint, 'f'), '12345')
  const report = await volumes.prune(new Map(), { anonymousOnly: true })
  assert.deepEqual(report, { VolumesDeleted: [anonymous.Name], SpaceReclaimed: 5 })
  assert.deepEqual((await volumes.prune(new Map([['all', ['true']]]), { anonymousOnly: true })).VolumesDeleted, [
    'named',
  ])
})

test('a tmpfs volume is mounted with its first user and unmounted with its last', async () => {
  const events: VolumeEvent[] = []
  volumes.onEvent((event) => events.push(event))
  await volumes.create({ Name: 'ram', DriverOpts: { type: 'tmpfs', device: 'tmpfs', o: 'size=1m,mode=0700,noexec' } })
  const path = await volumes.mount('ram', 'c1')
  await volumes.mount('ram', 'c2')
  const line =
    readFileSync('/proc/self/mountinfo', 'utf8')
      .split('\n')
      .find((entry) => entry.includes(path)) ?? ''
  assert.match(line, /noexec.* - tmpfs tmpfs .*size=1024k.*mode=700/)
  await volumes.unmount('ram', 'c1')
  assert.equal(mountPointsBelow(directory).length, 1)
  await volumes.unmount('ram', 'c2')
  assert.equal(mountPointsBelow(directory).length, 0)
  assert.deepEqual(
    events.map((event) => event.action),
    ['create', 'mount', 'mount', 'unmount', 'unmount'],
  )
})

test('a bind volume shows its directory, and reports a missing one', async () => {
  mkdirSync(join(directory, 'host'))
  writeFileSync(join(directory, 'host/file'), 'there')
  await volumes.create({ Name: 'bound', DriverOpts: { type: 'none', device: join(directory, 'host'), o: 'bind,ro' } })
  const path = await volumes.mount('bound', 'c1')
  assert.equal(readFileSync(join(path, 'file'), 'utf8'), 'there')
  assert.throws(() => writeFileSync(join(path, 'other'), ''), /EROFS/)
  await volumes.unmount('bound', 'c1')
  await volumes.remove('bound', { force: false })
  assert.ok(existsSync(join(directory, 'host/file')))
  await volumes.create({ Name: 'absent', DriverOpts: { type: 'none', device: join(directory, 'nowhere'), o: 'bind' } })
  await assert.rejects(
    volumes.mount('absent', 'c1'),
    (error) => hasCode(error, 'volume-mount-failed') && /no such file or directory$/.test(error.message),
  )
})

const OF_SHOP = { 'com.docker.stack.namespace': 'shop' }
const toBind = (name: string) => ({
  Name: 'shop_files',
  Labels: OF_SHOP,
  DriverOpts: { type: 'none', device: join(directory, name), o: 'bind' },
})

test("each container of a stack gets the device that it names, unless that would change another's", async () => {
  for (const name of ['old', 'new']) {
    mkdirSync(join(directory, name))
    writeFileSync(join(directory, name, 'file'), name)
  }
  const read = async (container: string, device: string): Promise<string> =>
    readFileSync(join(await volumes.mount('shop_files', container, undefined, toBind(device)), 'file'), 'utf8')
  await volumes.create(toBind('missing'), 'c1')
  await assert.rejects(read('c1', 'missing'), { code: 'volume-mount-failed' })
  await volumes.create(toBind('old'), 'c2')
  assert.equal(await read('c2', 'old'), 'old')
  await volumes.create(toBind('new'), 'c3')
  await assert.rejects(read('c3', 'new'), { code: 'volume-options-differ' })
  await volumes.unmount('shop_files', 'c2')
  assert.equal(await read('c3', 'new'), 'new')
  await volumes.unmount('shop_files', 'c3')
  assert.equal(await read('c2', 'old'), 'old')
  await volumes.unmount('shop_files', 'c2')
  for (const Labels of [{}, { 'com.docker.stack.namespace': 'bank' }])
    await assert.rejects(volumes.create({ ...toBind('new'), Labels }, 'c4'), { code: 'volume-options-differ' })
})

test("a stack's volume loses its device only if that was never mounted", async () => {
  const plain = { Name: 'shop_files', Labels: OF_SHOP }
  await volumes.create(toBind('missing'), 'c1')
  volumes = await open()
  assert.equal((await volumes.create(plain)).Options, null)
  await volumes.remove('shop_files', { force: false })

  mkdirSync(join(directory, 'host'))
  await volumes.create(toBind('host'), 'c2')
  await volumes.mount('shop_files', 'c2')
  await volumes.unmount('shop_files', 'c2')
  await volumes.stop()
  volumes = await open()
  assert.deepEqual((await volumes.create(plain)).Options, toBind('host').DriverOpts)
})

test("a stack's plain volume gets a device only if it is empty when its last container has stopped", async () => {
  mkdirSync(join(directory, 'host'))
  writeFileSync(join(directory, 'host/file'), 'host')
  const mountDevice = () => volumes.mount('shop_files', 'new', undefined, toBind('host'))
  const refusal = { code: 'volume-options-differ', message: /has files/ }
  await volumes.create({ Name: 'shop_files', Labels: OF_SHOP }, 'old')
  const file = join(await volumes.mount('shop_files', 'old'), 'file')
  await volumes.create(toBind('host'), 'new')
  writeFileSync(file, 'written at the last moment')
  await assert.rejects(volumes.create(toBind('host'), 'other'), refusal)
  await volumes.unmount('shop_files', 'old')
  await assert.rejects(mountDevice(), refusal)
  assert.equal(readFileSync(file, 'utf8'), 'written at the last moment')

  rmSync(file)
  await assert.rejects(volumes.create({ ...toBind('host'), Labels: {} }), { code: 'volume-options-differ' })
  await mountDevice()
  assert.equal(readFileSync(file, 'utf8'), 'host')
  assert.deepEqual([volumes.referrers('shop_files'), volumes.ownData()], [['old', 'new'], []])
  await volumes.unmount('shop_files', 'new')
})

test('removing a mounted bind volume leaves the directory behind it alone', async () => {
  mkdirSync(join(directory, 'precious'))
  writeFileSync(join(directory, 'precious/file'), 'alive')
  await volumes.create({ Name: 'held', DriverOpts: { type: 'none', device: join(directory, 'precious'), o: 'bind' } })
  await volumes.mount('held', 'c1')
  await volumes.remove('held', { force: true })
  await volumes.stop()
  assert.equal(readFileSync(join(directory, 'precious/file'), 'utf8'), 'alive')
})

test('what the host has mounted in a shared directory outlives the bind volume', async () => {
  const host = join(directory, 'outside')
  execFileSync('sh', [
    '-ec',
    'mkdir "$0"; mount -t tmpfs none "$0"; mount --make-shared "$0"; mkdir "$0/disk"; mount -t tmpfs none "$0/disk"',
    host,
  ])
  writeFileSync(join(host, 'disk/file'), 'there')
  await volumes.create({ Name: 'around', DriverOpts: { type: 'none', device: host, o: 'bind' } })
  const path = await volumes.mount('around', 'c1')
  assert.equal(readFileSync(join(path, 'disk/file'), 'utf8'), 'there')
  await volumes.unmount('around', 'c1')
  assert.equal(readFileSync(join(host, 'disk/file'), 'utf8'), 'there')
})

test('only the first use of an empty volume copies content, owner and mode', async () => {
  const rootfs = join(directory, 'rootfs')
  mkdirSync(join(rootfs, 'srv/data/sub'), { recursive: true })
  writeFileSync(join(rootfs, 'srv/data/sub/file'), 'image')
  chownSync(join(rootfs, 'srv/data'), 1234, 4321)
  chmodSync(join(rootfs, 'srv/data'), 0o1770)
  symlinkSync('/srv', join(rootfs, 'link'))
  const { Mountpoint } = await volumes.create({ Name: 'copied' })
  await volumes.copyUp({ owners: { kind: 'unchanged' }, volume: 'copied', rootfs, destination: '/link/data' })
  assert.equal(readFileSync(join(Mountpoint, 'sub/file'), 'utf8'), 'image')
  const stats = statSync(Mountpoint)
  assert.deepEqual([stats.uid, stats.gid, stats.mode & 0o7777], [1234, 4321, 0o1770])
  writeFileSync(join(rootfs, 'srv/data/later'), '')
  await volumes.copyUp({ owners: { kind: 'unchanged' }, volume: 'copied', rootfs, destination: '/link/data' })
  assert.deepEqual(readdirSync(Mountpoint), ['sub'])
})

test("a copy of the image's files that is killed at any moment is completed by the next one", async () => {
  const rootfs = join(directory, 'rootfs')
  const names = Array.from({ length: 200 }, (_, index) => `file${index}`).sort()
  mkdirSync(join(rootfs, 'data'), { recursive: true })
  for (const name of names) writeFileSync(join(rootfs, 'data', name), name)
  // The copy lets other work run after every few files, so the watcher sees each stage.
  const program = `
    import { watch } from 'node:fs'
    import { copyUp } from '${import.meta.resolve('../../../src/runtime/volume/copy-up.ts')}'
    const { stage, ...request } = JSON.parse(process.argv[1])
    watch(request.target, (_, name) => name.startsWith(stage) && process.kill(process.pid, 'SIGKILL')).unref()
    await copyUp(request)`
  for (const stage of ['.essaim-incomplete', '.essaim-complete']) {
    const { Name: volume, Mountpoint: target } = await volumes.create({ Name: `killed${stage}` })
    const request = { rootfs, destination: '/data' }
    const child = spawn(process.execPath, [
      '--input-type=module',
      '-e',
      program,
      JSON.stringify({ ...request, target, stage }),
    ])
    await once(child, 'close')
    assert.ok(
      readdirSync(target).some((name) => name.startsWith('.essaim-')),
      'the copy was not interrupted',
    )
    await volumes.copyUp({ owners: { kind: 'unchanged' }, ...request, volume })
    assert.deepEqual(readdirSync(target).sort(), names)
    for (const name of names) assert.equal(readFileSync(join(target, name), 'utf8'), name)
  }
})

test('a link in the image that points to the host is followed within the image', async () => {
  const rootfs = join(directory, 'rootfs')
  mkdirSync(rootfs)
  mkdirSync(join(directory, 'outside'))
  writeFileSync(join(directory, 'outside/secret'), 'host')
  symlinkSync(`../../../../../../..${directory}/outside`, join(rootfs, 'data'))
  const { Mountpoint } = await volumes.create({ Name: 'careful' })
  await volumes.copyUp({ owners: { kind: 'unchanged' }, volume: 'careful', rootfs, destination: '/data' })
  assert.deepEqual(readdirSync(Mountpoint), [])
})

test('a process in the volume that replaces a directory by a link gets nothing written outside of it', async () => {
  const rootfs = join(directory, 'rootfs')
  mkdirSync(join(rootfs, 'data/sub'), { recursive: true })
  mkdirSync(join(directory, 'outside'))
  for (let file = 0; file < 1_000; file += 1) writeFileSync(join(rootfs, `data/sub/${file}`), 'image')
  const { Mountpoint } = await volumes.create({ Name: 'shared' })
  const attacker = spawn(
    'sh',
    [
      '-c',
      'until cd .essaim-* && mv sub gone || mv sub gone || [ -e "$0/stop" ]; do :; done 2>/dev/null; ln -s "$0/outside" sub',
      directory,
    ],
    {
      cwd: Mountpoint,
      stdio: 'ignore',
    },
  )
  const attacked = once(attacker, 'close')
  try {
    // The attack may make the copy fail.
    await volumes
      .copyUp({ owners: { kind: 'unchanged' }, volume: 'shared', rootfs, destination: '/data' })
      .catch(() => undefined)
  } finally {
    // The attacker exits by itself, so that none of its child processes remain.
    writeFileSync(join(directory, 'stop'), '')
    await attacked
  }
  assert.deepEqual(readdirSync(join(directory, 'outside')), [])
})

test('a removal that was interrupted is finished by the next start', async () => {
  mkdirSync(join(directory, 'data/volumes/.removed-0123/_data'), { recursive: true })
  const again = await open()
  await again.stop()
  assert.equal(existsSync(join(directory, 'data/volumes/.removed-0123')), false)
  assert.equal(execFileSync('find', [join(directory, 'data/volumes'), '-mindepth', '1'], { encoding: 'utf8' }), '')
})
