/**
 * Other users of the machine, and containers on its network, can neither read a node's data nor take over its
 * resources.
 */
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { createHash } from 'node:crypto'
import { once } from 'node:events'
import { chmodSync, existsSync, mkdirSync, readFileSync } from 'node:fs'
import { after, before, test } from 'node:test'
import { EXIT_DIRECTORY_TAKEN, launchManager } from '../../../src/daemon/manager/launch.ts'
import { eventually } from '../../kit/cluster.ts'
import { Machine } from '../../kit/daemon-under-test.ts'

const machine = new Machine('f')
const daemon = machine.daemon()
const TIMEOUT_MS = 120_000

before(async () => {
  // The parents of the data root are readable, like /var/lib. An earlier version created these directories with this
  // mode.
  chmodSync(machine.directory, 0o755)
  mkdirSync(`${daemon.directory}/data/worker`, { recursive: true, mode: 0o755 })
  machine.run('ip', 'addr', 'add', '192.0.2.1/32', 'dev', 'lo')
  await daemon.start()
  await daemon.importBox(['sh', 'cat', 'sleep'])
})
after(() => machine.remove())

async function made(path: string, body: unknown): Promise<string> {
  const reply = await daemon.call('POST', path, body)
  assert.ok(reply.status < 300, `${path}: ${reply.text}`)
  return reply.text === ''
    ? ''
    : ((reply.json<{ ID?: string; Id?: string }>().ID ?? reply.json<{ Id?: string }>().Id) as string)
}

/** Returns the paths below these directories that the user `nobody` can read or write. */
function openToOthers(...directories: readonly string[]): readonly string[] {
  // `find` exits with 1 if a file is deleted while it runs.
  const find = ['-c', 'find "$@" -xdev -not -type l || true', 'sh', ...directories]
  const paths = execFileSync('sh', find, { maxBuffer: 1 << 28 })
  const tries = 'while IFS= read -r path; do if [ -r "$path" ] || [ -w "$path" ]; then echo "$path"; fi; done'
  const nobody = ['--reuid=65534', '--regid=65534', '--clear-groups']
  return execFileSync('setpriv', [...nobody, 'sh', '-c', tries], { input: paths, encoding: 'utf8' })
    .split('\n')
    .filter((path) => path !== '')
}

/** Returns the pid of the manager, or undefined if none runs. */
function managerPid(): number | undefined {
  const { pid } = JSON.parse(readFileSync(`${daemon.directory}/exec/manager.pid`, 'utf8')) as { readonly pid: number }
  return existsSync(`/proc/${pid}`) ? pid : undefined
}

test('a name that was taken in the network namespace does not keep the manager from starting', async () => {
  const directory = createHash('sha256').update(`${daemon.directory}/data/swarm`).digest('hex')
  const take = `require('node:net').createServer().listen('\\0essaim-manager:${directory}', () => console.log('taken'))`
  const { stdout } = machine.spawn(process.execPath, '-e', take)
  assert.ok(stdout)
  await once(stdout, 'data')
  await made('/swarm/init', { ListenAddr: '192.0.2.1:2377', AdvertiseAddr: '192.0.2.1' })
})

test('the manager has no capabilities, and writes no core dump', () => {
  const read = (name: string): string => readFileSync(`/proc/${String(managerPid())}/${name}`, 'utf8')
  assert.match(read('status'), /^CapPrm:\s+0+\nCapEff:\s+0+\nCapBnd:\s+0+$/m)
  assert.match(read('limits'), /^Max core file size +[01] +[01] /m)
})

test('only one manager process can use a directory, and killing it frees the directory', async () => {
  const killed = managerPid()
  assert.ok(killed)
  const second = launchManager({
    configurationFile: `${daemon.directory}/data/swarm/manager.json`,
    forceNewCluster: false,
    logFile: `${daemon.directory}/second.log`,
  })
  assert.deepEqual(await once(second, 'exit'), [EXIT_DIRECTORY_TAKEN, null])
  process.kill(killed, 'SIGKILL')
  const isLeader = async (): Promise<boolean> =>
    managerPid() !== killed && (await daemon.call('GET', '/nodes')).status === 200
  await eventually('the next manager to lead', isLeader, TIMEOUT_MS)
})

test('CVE-2021-41091, CVE-2021-41103: other users read and write nothing of a node with containers and a service', async () => {
  const Data = Buffer.from('password').toString('base64')
  const ConfigID = await made('/configs/create', { Name: 'settings', Data })
  const SecretID = await made('/secrets/create', { Name: 'password', Data })
  const File = { Name: 'file', UID: '0', GID: '0', Mode: 0o444 }
  await made('/services/create', {
    Name: 'db',
    TaskTemplate: {
      ContainerSpec: {
        Image: 'box:1',
        Command: ['sleep', '1000'],
        Env: ['DB_PASSWORD=password'],
        Configs: [{ ConfigID, ConfigName: 'settings', File: { ...File, Name: '/settings' } }],
        Secrets: [{ SecretID, SecretName: 'password', File }],
      },
    },
  })
  const Id = await made('/containers/create?name=one', {
    Image: 'box:1',
    Cmd: ['sh', '-c', 'echo password; echo password >/data/file; exec sleep 1000'],
    Env: ['DB_PASSWORD=password'],
    HostConfig: { Binds: ['files:/data'] },
  })
  await made(`/containers/${Id}/start`, undefined)
  await eventually(
    'the task to run',
    async () => (await daemon.call('GET', '/containers/json')).json<unknown[]>().length === 2,
    TIMEOUT_MS,
  )
  const { directory } = daemon
  assert.deepEqual(openToOthers(`${directory}/data`, `${directory}/exec`), [])
  // Even with an accessible data root, only a volume's files are readable, with the modes that the container gave them.
  chmodSync(`${directory}/data`, 0o711)
  const volume = `${directory}/data/volumes/files/_data`
  await eventually('the container to write', async () => existsSync(`${volume}/file`), TIMEOUT_MS)
  assert.deepEqual(openToOthers(`${directory}/data`), [volume, `${volume}/file`])
})

test('the manager still starts below a directory that only its owner may enter, such as a home directory', async () => {
  const killed = managerPid()
  assert.ok(killed)
  execFileSync('sh', ['-ec', 'chown 1000:1000 "$0"; chmod 750 "$0"', machine.directory])
  process.kill(killed, 'SIGKILL')
  await eventually('a new manager', async () => ![undefined, killed].includes(managerPid()), TIMEOUT_MS)
  await eventually('its response', async () => (await daemon.call('GET', '/nodes')).status === 200, TIMEOUT_MS)
})
