/** What an attacker gains who takes over the helper that copies files, or who never finishes a copy. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { closeSync, constants, existsSync, mkdirSync, openSync, readdirSync, readFileSync, statSync } from 'node:fs'
import { readlinkSync, writeFileSync } from 'node:fs'
import { request, type ClientRequest, type IncomingMessage } from 'node:http'
import { join } from 'node:path'
import { text } from 'node:stream/consumers'
import { after, before, test } from 'node:test'
import { createDevice } from '../../src/runtime/copy-jobs/devices.ts'
import { unlessErrno } from '../../src/shared/base/errors.ts'
import { OWN_USERS } from '../../src/shared/base/own-users.ts'
import { eventually } from '../kit/cluster.ts'
import { rawMember, rawTar, type RawMember } from '../kit/raw-tar.ts'
import { AttackedHost } from './attacked-host.ts'

const SHIFTED_ROOT = 0x7000_0000
/** CAP_NET_RAW, permitted and effective. */
const CAPABILITY = `\x01\0\0\x02\0 ${'\0'.repeat(14)}`
const SPECIAL_FILES = rawTar(
  { name: 'dev/disk', type: '4', mode: 0o660, uid: 6 },
  { name: 'program', mode: 0o4755, pax: { uid: '4294967294', 'SCHILY.xattr.security.capability': CAPABILITY } },
)
const host = new AttackedHost('h')
const { daemon } = host
before(() => host.start())
after(() => host.remove())

const read = (path: string): string => unlessErrno(['ENOENT', 'ESRCH'], () => readFileSync(path, 'utf8')) ?? ''
const isHelper = (pid: string): boolean => /^[^\0]*node\0[^\0]*\0[^\0]*copy-job/.test(read(`/proc/${pid}/cmdline`))
const listHelpers = (): readonly string[] => readdirSync('/proc').filter((name) => /^\d+$/.test(name) && isHelper(name))

const listDescriptors = (pid: string) => readdirSync(`/proc/${pid}/fd`).map((fd) => `/proc/${pid}/fd/${fd}`)

/** Returns the host's user ids of the helpers that the work starts. Each outlives its job by two seconds. */
async function findUsers(work: () => Promise<unknown>): Promise<readonly number[]> {
  await eventually('the end of earlier helpers', () => Promise.resolve(listHelpers().length === 0))
  const users = new Set<number>()
  const look = (): void => {
    for (const pid of listHelpers()) {
      const [, uid] = /^Uid:\s+(\d+)/m.exec(read(`/proc/${pid}/status`)) ?? []
      if (uid !== undefined) users.add(Number(uid))
    }
  }
  const timer = setInterval(look, 50)
  await work().finally(() => clearInterval(timer))
  look()
  return [...users]
}

async function assertSpecialFiles(id: string, directory: string): Promise<void> {
  const { output } = await host.exec(id, ['stat', '-c', '%A %u', `${directory}/dev/disk`, `${directory}/program`])
  assert.equal(output, 'brw-rw---- 6\n-rwsr-xr-x 4294967294\n')
  assert.ok((await host.call('GET', `/containers/${id}/archive?path=${directory}/program`)).body.includes(CAPABILITY))
}

test('COPY and ADD run as nobody on the host, and keep devices, owners and capabilities', async () => {
  const dockerfile = `FROM scratch AS first\nADD special.tar /\nFROM box:1\nADD special.tar /added/
    COPY --from=first /program /added/\nCOPY Dockerfile /new/directory/`
  const context = rawTar({ name: 'Dockerfile', data: dockerfile }, { name: 'special.tar', data: SPECIAL_FILES })
  const build = async () => assert.match((await host.call('POST', '/build?t=special', context)).text, /tagged/)
  assert.deepEqual(await findUsers(build), [SHIFTED_ROOT])
  const id = await host.launch('exec sleep 1000', { Image: 'special' })
  await assertSpecialFiles(id, '/added')
  assert.equal((await host.exec(id, ['find', '/new', '-user', '0', '-group', '0'])).output.split('\n').length, 4)
})

test('a volume is filled by a user of its own', async () => {
  let id = ''
  const start = async () => (id = await host.launch('exec sleep 1000', { Image: 'special', Volumes: { '/added': {} } }))
  assert.deepEqual(await findUsers(start), [OWN_USERS.copier])
  await assertSpecialFiles(id, '/added')
})

for (const state of ['running', 'stopped'])
  test(`docker cp writes to a ${state} container as a user of its own`, async () => {
    const id = await host.create('exec sleep 1000')
    if (state === 'running') await host.call('POST', `/containers/${id}/start`)
    const copy = () => host.call('PUT', `/containers/${id}/archive?path=/bin`, SPECIAL_FILES)
    assert.deepEqual(await findUsers(copy), [OWN_USERS.copier])
    await host.call('POST', `/containers/${id}/start`)
    await assertSpecialFiles(id, '/bin')
  })

/** Sends the start of an archive, and never its end. */
function beginUpload(id: string, path: string, ...members: readonly RawMember[]): ClientRequest {
  const upload = request({ socketPath: daemon.socket, method: 'PUT', path: `/containers/${id}/archive?path=${path}` })
  upload.on('error', () => undefined).write(Buffer.concat(members.map(rawMember)))
  return upload
}

for (const state of ['running', 'stopped'])
  test(`an unfinished upload ends with its ${state} container, and leaves only files of root`, async (t) => {
    const shared = host.path(`shared-${state}`)
    mkdirSync(shared)
    const id = await host.create('exec sleep 1000', { HostConfig: { Binds: [`${shared}:/shared`] } })
    if (state === 'running') await host.call('POST', `/containers/${id}/start`)
    const upload = beginUpload(id, '/shared', { name: 'app/', type: '5' }, { name: 'app/half', size: '00000100000\0' })
    t.after(() => upload.destroy())
    const responded = once(upload, 'response') as Promise<[IncomingMessage]>
    await eventually('the first file', () => Promise.resolve(existsSync(join(shared, 'app/half'))))
    await host.call('DELETE', `/containers/${id}?force=1`)
    assert.match(await text((await responded)[0]), /stopped or was removed before the copy was complete/)
    for (const name of ['app', 'app/half']) assert.equal(statSync(join(shared, name)).uid, 0)
  })

test('a download that nobody reads does not keep the mounts of a stopped container', async (t) => {
  const script = 'dd if=/dev/zero of=/memory/large bs=1M count=32; echo ready; exec sleep 1000'
  const id = await host.launch(script, { HostConfig: { Tmpfs: { '/memory': '' } } })
  await host.printed(id, 'ready')
  const download = request({ socketPath: daemon.socket, path: `/containers/${id}/archive?path=/memory` }).end()
  t.after(() => download.destroy())
  const [response] = (await once(download, 'response')) as [IncomingMessage]
  const isHeld = (): boolean => listDescriptors(String(daemon.pid)).some((path) => existsSync(`${path}/memory/large`))
  assert.ok(isHeld())
  await host.call('POST', `/containers/${id}/stop?t=0`)
  assert.ok(!isHeld())
  await assert.rejects(text(response), { code: 'ECONNRESET' })
})

test('docker cp sees the mounts that a privileged container has made unbindable', async () => {
  const script = 'mkdir /u; mount -t tmpfs u /u; mount --make-unbindable /u; echo inside >/u/file; echo ready'
  const id = await host.launch(`${script}; exec sleep 1000`, { HostConfig: { Privileged: true } })
  await host.printed(id, 'ready')
  assert.match((await host.call('GET', `/containers/${id}/archive?path=/u`)).text, /inside/)
})

test('the helper cannot open a device that a running container has created', async (t) => {
  const id = await host.launch('mknod /zero c 1 5; mknod /dev/other c 1 5; echo ready; exec sleep 1000')
  await host.printed(id, 'ready')
  const upload = beginUpload(id, '/', { name: 'first' })
  t.after(() => upload.destroy())
  const findRoot = () =>
    listHelpers()
      .flatMap(listDescriptors)
      .find((path) => existsSync(`${path}/first`)) ?? false
  const root = await eventually('the first file', () => Promise.resolve(findRoot()))
  const { Pid } = (await host.inspect(id)).State
  for (const device of ['zero', 'dev/other']) {
    closeSync(openSync(`/proc/${Pid}/root/${device}`, 'r'))
    assert.throws(() => openSync(`${root}/${device}`, 'r'), { code: 'EACCES' })
  }
  assert.notEqual(readlinkSync(`/proc/${daemon.pid}/ns/mnt`), readlinkSync(`/proc/${Pid}/ns/mnt`))
})

test('essaimd creates only devices for the helper, and only directly in its directory', () => {
  const top = host.path('devices')
  mkdirSync(join(top, 'inner'), { recursive: true })
  writeFileSync(join(top, 'inner/present'), '')
  using opened = new DisposableStack()
  const directory = opened.adopt(openSync(join(top, 'inner'), 'r'), closeSync)
  const create = (name: string, fileType = constants.S_IFCHR): void =>
    createDevice(directory, { name, fileType, device: 0x105 }, { uid: 7, gid: 7 })
  for (const name of ['../zero', '..\u{12f}zero', '']) assert.throws(() => create(name), { code: 'bad-archive' })
  assert.throws(() => create('program', constants.S_IFREG | 0o4755), { code: 'bad-archive' })
  assert.throws(() => create('present'), { code: 'EEXIST' })
  create('zero')
  assert.deepEqual(readdirSync(top, { recursive: true }).sort(), ['inner', 'inner/present', 'inner/zero'])
  assert.equal(statSync(join(top, 'inner/zero')).uid, 7)
})
