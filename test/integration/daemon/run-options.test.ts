/** Checks the effect of less common options of containers and images. */
import assert from 'node:assert/strict'
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import { eventually } from '../../kit/cluster.ts'
import { Machine } from '../../kit/daemon-under-test.ts'
import { dockerOf } from './docker-client.ts'

const machine = new Machine('r')
const daemon = machine.daemon()
const docker = dockerOf(daemon)
const printed = (options: string, script: string): Promise<string> => docker(`run --rm ${options} box:1 sh -c`, script)

before(async () => {
  await daemon.start()
  await daemon.importBox(['sh', 'cat', 'ls', 'sleep', 'mkdir', 'stty', 'grep', 'ln', 'chown', 'stat'])
  await docker(
    `run -d --rm --name idle --cidfile ${machine.directory}/id --pids-limit 50 --tmpfs /scratch -w /srv/ box:1 sleep 1000`,
  )
})
after(() => machine.remove())

test('--cidfile gets the id, and inspect shows --tmpfs and the working directory as Docker does', async () => {
  const id = readFileSync(join(machine.directory, 'id'), 'utf8')
  assert.equal(await docker(`inspect ${id} -f`, '{{.Mounts}} {{.Config.WorkingDir}}'), '[] /srv')
})

test('a bind that is not recursive leaves out the mounts below it', async () => {
  const Source = join(machine.directory, 'outer')
  mkdirSync(join(Source, 'inner'), { recursive: true })
  machine.run('mount', '-t', 'tmpfs', 'inner', join(Source, 'inner'))
  writeFileSync(join(Source, 'inner/file'), '')
  const Mounts = [
    { Type: 'bind', Source, Target: '/all' },
    { Type: 'bind', Source, Target: '/top', BindOptions: { NonRecursive: true } },
  ]
  await daemon.call('POST', '/containers/create?name=binds', {
    Image: 'box:1',
    Cmd: ['sh', '-c', 'echo /*/inner/file'],
    HostConfig: { Mounts },
  })
  assert.equal(await docker('start -a binds'), '/all/inner/file')
})

test("a writable bind of the data root follows the host's mounts, and a read-only one does not", async () => {
  const root = await docker('info -f {{.DockerRootDir}}')
  const directory = join(root, 'spreading')
  mkdirSync(directory)
  machine.run('sh', '-ec', `cd ${root}; mount -t tmpfs --make-shared outer spreading; cd spreading; mkdir early late`)
  machine.run('mount', '-t', 'tmpfs', 'early', join(directory, 'early'))
  await docker(`run -d --name follower -v ${directory}:/rw -v ${directory}:/ro:ro box:1 sleep 1000`)
  await docker('run -d --name reader --volumes-from follower:ro box:1 sleep 1000')
  machine.run('sh', '-ec', `cd ${directory}; umount early; mount -t tmpfs late late`)
  const mounts = await docker('exec follower grep -Eo /r[ow]/(early|late) /proc/mounts')
  assert.deepEqual(mounts.split('\n').sort(), ['/ro/early', '/rw/late'])
  assert.doesNotMatch(await docker('exec reader cat /proc/mounts'), /\/late /)
  await docker('rm -f follower reader')
  machine.run('umount', '--recursive', directory)
  await assert.rejects(
    docker(`create -v ${root}:/m:rprivate box:1 sh`),
    /either propagation mode "rslave" or "rshared"/,
  )
})

test("an empty subpath of a volume gets the image's files", async () => {
  await printed('-v parts:/parts', 'mkdir /parts/programs')
  const Mounts = [{ Type: 'volume', Source: 'parts', Target: '/bin', VolumeOptions: { Subpath: 'programs' } }]
  await daemon.call('POST', '/containers/create?name=part', {
    Image: 'box:1',
    Cmd: ['ls', '/bin/sh'],
    HostConfig: { Mounts },
  })
  assert.equal(await docker('start -a part'), '/bin/sh')
})

test('a writable mount creates its subpath, and a read-only one does not', async () => {
  const start = async (Subpath: string, ReadOnly: boolean, NoCopy = false): Promise<string> => {
    const Mounts = [{ Type: 'volume', Source: 'fresh', Target: '/m', ReadOnly, VolumeOptions: { Subpath, NoCopy } }]
    const request = { Image: 'box:1', Cmd: ['ls', '/m'], HostConfig: { Mounts } }
    return docker('start -a', (await daemon.call('POST', '/containers/create', request)).json<{ Id: string }>().Id)
  }
  await printed('-v fresh:/v', 'chown 33 /v')
  await start('a/b', false)
  await start('c', false, true)
  await assert.rejects(start('typo', true), /typo.*only a writable mount/)
  assert.equal(await printed('-v fresh:/v', 'cd /v; echo * a/*'), 'a c a/b')
  assert.equal(await printed('-v fresh:/v', 'stat -c %u /v/a/b'), '33')
})

test('a read-only mount leaves the owner of an empty volume', async () => {
  await printed('-v owned:/v', 'chown 33 /v')
  assert.equal(await printed('-v owned:/bin:ro', 'stat -c %u /bin'), '33')
})

test('a variable without a value stays in the configuration, and does not reach the process', async () => {
  const Cmd = ['sh', '-c', 'echo ${Foo-unset}']
  await daemon.call('POST', '/containers/create?name=bare', { Image: 'box:1', Cmd, Env: ['Foo'] })
  assert.match(await docker('inspect bare -f', '{{json .Config.Env}}'), /"Foo"/)
  assert.equal(await docker('start -a bare'), 'unset')
})

test('prune leaves the container of a task that waits for its start', async () => {
  await docker('create --name waiting -l pruned -l com.docker.swarm.task.id=t box:1 sh')
  await docker('create -l pruned box:1 sh')
  await docker('container prune -f --filter label=pruned')
  assert.equal(await docker('ps -a --filter label=pruned --format', '{{.Names}}'), 'waiting')
})

test('a subpath follows links inside its volume, and refuses those that leave it', async () => {
  await printed('-v links:/v', 'cd /v; mkdir a b; ln -s ../b a/near; ln -s /b absolute; ln -s ../b above; echo >b/file')
  const start = async (Subpath: string): Promise<string> => {
    const Mounts = [{ Type: 'volume', Source: 'links', Target: '/m', VolumeOptions: { Subpath } }]
    const request = { Image: 'box:1', Cmd: ['ls', '/m'], HostConfig: { Mounts } }
    return docker('start -a', (await daemon.call('POST', '/containers/create', request)).json<{ Id: string }>().Id)
  }
  assert.equal(await start('a/near'), 'file')
  for (const link of ['absolute', 'above']) await assert.rejects(start(link), /escapes the base directory/)
  await printed('-v links:/v', 'ln -s loop /v/loop')
  await assert.rejects(start('loop'), /loop: too many levels of symbolic links/)
})

test('--ipc none mounts no /dev/shm, and cgroups are writable only on request', async () => {
  const writable = /\/sys\/fs\/cgroup\S* cgroup2? rw/
  const mounts = await printed('--ipc none --security-opt writable-cgroups=true', 'cat /proc/mounts')
  assert.doesNotMatch(mounts, /\/dev\/shm/)
  assert.match(mounts, writable)
  assert.doesNotMatch(await docker('exec idle cat /proc/mounts'), writable)
})

test("a bind of the host's /dev is not covered by the default mounts below /dev", async () => {
  const terminals = (mounts: string): number => mounts.split('\n').filter((line) => line.includes(' /dev/pts ')).length
  const ofHost = machine.run('cat', '/proc/mounts')
  assert.equal(terminals(await printed('-v /dev:/dev:ro', 'cat /proc/mounts')), terminals(ofHost))
  assert.match(await printed('-t -v /dev:/dev:ro', 'echo works'), /works/)
})

test("a container on the host's network has the host's /etc/hosts", async () => {
  assert.ok((await printed('--network host', 'cat /etc/hosts')).startsWith(readFileSync('/etc/hosts', 'utf8').trim()))
})

test('a PIDs limit of 0 removes the limit, except from clients that always send it', async () => {
  const limit = (): Promise<string> => docker('exec idle sh -c', 'cd /sys/fs/cgroup; cat pids/pids.max || cat pids.max')
  assert.equal((await daemon.call('POST', '/v1.39/containers/idle/update', { PidsLimit: 0 })).status, 200)
  assert.equal(await limit(), '50')
  await daemon.call('POST', '/containers/idle/update', { PidsLimit: 0 })
  assert.equal(await limit(), 'max')
})

test('an exec has its terminal size, and the start request decides on the framing', async () => {
  const Cmd = ['sh', '-c', 'for _ in 1 2 3 4 5 6 7 8 9; do stty size 2>/dev/null | grep 57 && break; sleep 1; done']
  const created = await daemon.call('POST', '/containers/idle/exec', {
    Cmd,
    Tty: true,
    AttachStdout: true,
    ConsoleSize: [57, 123],
  })
  const { text } = await daemon.call('POST', `/exec/${created.json<{ Id: string }>().Id}/start`, { Tty: false })
  assert.deepEqual([text.charCodeAt(0), text.slice(8, 14)], [1, '57 123'])
})

test('a health check that takes too long keeps its output', async () => {
  await docker(
    'run -d --name slow --health-interval 100ms --health-timeout 900ms --health-cmd',
    'echo waiting; exec sleep 100',
    'box:1',
    'sleep',
    '1000',
  )
  await eventually('the output', async () =>
    (await daemon.call('GET', '/containers/slow/json')).text.includes('Health check exceeded timeout (900ms): waiting'),
  )
  await docker('rm -f slow')
})

test('an image without layers can be loaded', async () => {
  writeFileSync(join(machine.directory, 'c.json'), '{"os":"linux","architecture":"amd64","rootfs":{"diff_ids":null}}')
  writeFileSync(join(machine.directory, 'manifest.json'), '[{"Config":"c.json","RepoTags":["empty:1"],"Layers":null}]')
  machine.run('tar', '-C', machine.directory, '-cf', join(machine.directory, 'empty.tar'), 'c.json', 'manifest.json')
  assert.equal(await docker(`load -i ${machine.directory}/empty.tar`), 'Loaded image: empty:1')
})

test('an import of zero bytes gives an image that can be saved and loaded', async () => {
  await docker('import /dev/null nothing:1')
  await docker(`save -o ${machine.directory}/nothing.tar nothing:1`)
  await docker('rmi nothing:1')
  assert.equal(await docker(`load -i ${machine.directory}/nothing.tar`), 'Loaded image: nothing:1')
})

test('image prune removes the tags that no container names, and leaves at least one', async () => {
  const tags = (): Promise<string> => docker('image ls tags --format {{.Tag}}')
  const prune = (): Promise<string> => docker('image prune -af --filter label=tags')
  const id = await docker('import --change', 'LABEL tags=yes', '/dev/null', 'tags:b')
  for (const tag of ['z', 'a']) await docker(`tag ${id} tags:${tag}`)
  await docker(`create ${id} sh`)
  await prune()
  assert.equal(await tags(), 'z')
  await docker(`tag ${id} tags:a`)
  await docker('create tags:a sh')
  await prune()
  assert.equal(await tags(), 'a')
})

for (const [path, body, status, message] of [
  ['/containers/idle/exec', { Cmd: ['sh'], User: 'nobody-here' }, 400, /unable to find user nobody-here/],
  ['/containers/idle/resize?h=-1&w=1', undefined, 400, /invalid resize height .* out of range/],
  ['/containers/idle/kill?signal=SIG42', undefined, 400, /invalid signal: SIG42/],
  ['/containers/idle/update', { RestartPolicy: { Name: 'always' } }, 409, /AutoRemove is enabled/],
  ['/containers/create', { Image: 'box:1', Cmd: ['sh'], Healthcheck: { Retries: -1 } }, 400, /Retries/],
  ['/containers/create', { Image: 'box:1', Cmd: ['sh'], HostConfig: { Annotations: { '': 'a' } } }, 400, /Annotations/],
  ['/containers/create', { Image: 'box:1', Cmd: ['sh'], Env: [''] }, 400, /invalid environment variable:/],
  ['/swarm/init', { AdvertiseAddr: '127.0.0.1' }, 400, /invalid ListenAddr/],
  ['/swarm/join', { RemoteAddrs: ['127.0.0.1'] }, 400, /invalid ListenAddr/],
  ['/images/create?fromImage=box&tag=1&platform=amd46', undefined, 400, /unknown operating system or architecture/],
] as const) {
  test(`POST ${path} is refused: ${message.source}`, async () => {
    const reply = await daemon.call('POST', path, body)
    assert.match(reply.text, message)
    assert.equal(reply.status, status)
  })
}

test('essaimd stops in time while a client is attached to an exec', async () => {
  const attached = docker('exec idle sh -c', 'echo >/began; sleep 1000').catch(() => undefined)
  await eventually('the exec', () => docker('exec idle ls /began'))
  assert.equal(await daemon.end(), 0)
  await attached
})
