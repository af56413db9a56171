/** What a user does while system calls fail. To sweep another operation, add it to `OPERATIONS`. */
import assert from 'node:assert/strict'
import { randomUUID } from 'node:crypto'
import { globSync, mkdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as delay } from 'node:timers/promises'
import { eventually, type TestHost } from '../kit/cluster.ts'
import { volumesNamed } from '../kit/volumes.ts'
import { MANAGER_SIGNAL } from './invariants.ts'
import { IMAGE, type Scene } from './scene.ts'

/** One cycle of an operation. Afterwards, the hosts must hold no more than after the first cycle. */
export interface Cycle {
  prepare?(): Promise<unknown>
  /** Runs with the fault, and is repeated until it succeeds. */
  perform(): Promise<unknown>
  /** Checks that the operation has done what it has reported. Repeated until it succeeds. */
  verify?(): Promise<unknown>
  /** Returns to the initial state. Repeated until it succeeds. */
  reset?(): Promise<unknown>
}

export interface Operation {
  /** The calls of each host are swept. Only `m1` is in the swarm at first. */
  readonly hosts: readonly string[]
  /** Selects the calls that no other operation covers. */
  readonly calls?: RegExp
  setUp(scene: Scene): Promise<Cycle> | Cycle
}

const WRITE_PAUSE_MS = 250
/** For up to this long, the manager lists a node as ready although its new essaimd has no session. */
const STALE_STATE_MS = 5_000

/** A failed probe at startup must not switch a limit or a sandbox off. */
async function readCapabilities(host: TestHost): Promise<object> {
  const info = (await host.api('GET', '/info')).body as Readonly<Record<string, unknown>>
  const fields = ['ID', 'CgroupVersion', 'SecurityOptions', 'NCPU', 'MemTotal']
  const kept = Object.entries(info).filter(([name, value]) => fields.includes(name) || typeof value === 'boolean')
  const warnings = ((info['Warnings'] ?? []) as readonly string[]).filter((text) => !MANAGER_SIGNAL.test(text))
  return { ...Object.fromEntries(kept), warnings, copiesAsRoot: host.log().includes("keep the host's user 0") }
}

/** @param signal stops essaimd. Its manager survives only SIGKILL */
async function startup(scene: Scene, signal: NodeJS.Signals): Promise<Cycle> {
  const { manager } = scene
  const capabilities = await readCapabilities(manager)
  // Node.js saves its compile cache only at an exit.
  await scene.stopDaemon(manager, 'SIGTERM')
  await manager.startDaemon()
  await untilReady(scene, manager)
  let logLength = 0
  return {
    async prepare() {
      await scene.stopDaemon(manager, signal)
      logLength = manager.log().length
    },
    async perform() {
      if (manager.daemon === undefined) scene.startDaemon(manager)
      await eventually('essaimd to respond', () => manager.ping())
      // A failed write can drop the line.
      const untilMs = performance.now() + STALE_STATE_MS
      const hasSession = (): boolean => manager.log().includes('session with a manager opened', logLength)
      await eventually('a session', async () => hasSession() || performance.now() > untilMs)
      await untilReady(scene, manager)
    },
    verify: async () => assert.deepEqual(await readCapabilities(manager), capabilities),
  }
}

function run({ manager }: Scene): Cycle {
  const remove = async (): Promise<void> => {
    const { status, body } = await manager.api('DELETE', '/containers/job?force=true&v=true')
    assert([204, 404].includes(status), JSON.stringify(body))
  }
  return {
    // The fixed name and port make a retry fail if they stay taken.
    async perform() {
      await remove()
      const flags = ['--rm', '--name=job', '--publish=8003:80', '--volume=scratch:/data']
      assert.equal(await manager.docker('run', ...flags, IMAGE, 'echo', 'done'), 'done')
    },
    reset: remove,
  }
}

async function exec({ manager }: Scene): Promise<Cycle> {
  await startSleeper(manager)
  return { perform: async () => assert.equal(await manager.docker('exec', 'sleeper', 'echo', 'done'), 'done') }
}

async function connect({ manager }: Scene): Promise<Cycle> {
  await startSleeper(manager)
  await manager.docker('network', 'create', '--subnet', '10.77.0.0/24', 'second')
  // A change that has reported a failure may still have taken effect.
  const change = async (action: string, isDone: RegExp, ...flags: readonly string[]): Promise<void> => {
    const { status, stderr } = await manager.tryDocker('network', action, ...flags, 'second', 'sleeper')
    assert(status === 0 || isDone.test(stderr), stderr)
  }
  const hasAddress = async () => (await manager.docker('exec', 'sleeper', 'ip', 'address')).includes('10.77.0.9/')
  return {
    // The fixed address makes a retry fail if it stays taken.
    async perform() {
      await change('connect', /already exists/, '--ip', '10.77.0.9')
      await change('disconnect', /is not connected/)
    },
    async verify() {
      assert.equal(await hasAddress(), false)
      await manager.docker('network', 'connect', '--ip', '10.77.0.9', 'second', 'sleeper')
      assert.equal(await hasAddress(), true)
      await manager.docker('network', 'disconnect', 'second', 'sleeper')
    },
  }
}

const startSleeper = (host: TestHost): Promise<string> =>
  host.docker('run', '--detach', '--name', 'sleeper', IMAGE, 'sleep', '1d')

const COMPOSE_FILE = `services:
  web:
    build: .
    command: httpd -f -h /site
    stop_signal: KILL
    ports: ["8004:80"]
    deploy: { update_config: { monitor: 1s } }
`

function release({ shell, cluster, manager }: Scene): Cycle {
  const fetchFile = (name: string): Promise<string> => cluster.curl(`http://${manager.address}:8004/${name}`)
  let version = ''
  shell.write('compose.yaml', COMPOSE_FILE)
  shell.write('Dockerfile', `FROM ${IMAGE}\nCOPY . /site\nRUN cat /site/source >/site/built\n`)
  shell.write('.dockerignore', 'password\n')
  shell.write('password', 'sesame')
  return {
    async prepare() {
      version = randomUUID()
      shell.write('source', version)
    },
    perform: () => shell.run('essaim stack deploy --compose-file compose.yaml shop'),
    async verify() {
      assert.equal(await fetchFile('built'), version)
      assert.match(await fetchFile('password'), /404/)
    },
  }
}

function prune({ shell }: Scene): Cycle {
  const list = (kind: string): string => `docker ${kind} --quiet --filter label=junk`
  return {
    prepare: () =>
      shell.run(`docker network create --label junk junk
        docker volume create --label junk junk
        docker run --name junk --label junk --network junk --volume junk:/data ${IMAGE} sh -c 'date >/junk >/data/junk'
        docker commit junk junk`),
    // A prune may skip what it cannot remove, so the user looks at the result.
    async perform() {
      await shell.run(`docker system prune --force --all --filter label=junk
        docker volume prune --force --all --filter label=junk`)
      assert.equal(await shell.run(['ps --all', 'images', 'network ls', 'volume ls'].map(list).join('\n')), '')
    },
  }
}

async function move(scene: Scene): Promise<Cycle> {
  const moveTo = async (hostname: string): Promise<void> => {
    const { host } = scene.cluster.host(hostname)
    const hasArrived = async (): Promise<boolean> =>
      scene.listWriters(scene.database).some((pid) => host.pids().includes(pid))
    // A command that has lost its connection may still have moved the volume.
    if (!(await hasArrived())) await scene.shell.run(`essaim volume move database ${hostname}`)
    await eventually(`the database to run on ${hostname}`, hasArrived)
  }
  await joinSwarm(scene).perform()
  return { perform: () => whileWriting(scene, moveTo('w1')), reset: () => moveTo('m1') }
}

async function backup(scene: Scene): Promise<Cycle> {
  const { shell, database } = scene
  let savedLines = 0
  await enableBackups(scene)
  return {
    prepare: async () => (savedLines = await scene.write(database)),
    perform: () => whileWriting(scene, shell.run('essaim backup now database')),
    async verify() {
      await shell.run('essaim backup restore --as database-copy database')
      assert(countLines(scene, 'database-copy') >= savedLines, 'the backup lacks acknowledged writes')
    },
    reset: () => removeCopies(scene),
  }
}

async function restore(scene: Scene): Promise<Cycle> {
  const { shell, database } = scene
  await enableBackups(scene)
  await shell.run('essaim backup now database')
  const savedLines = countLines(scene, 'database')
  let replacedLines = 0
  return {
    prepare: async () => (replacedLines = await eventually('a write', () => scene.write(database))),
    perform: () => shell.run('essaim backup restore database'),
    async verify() {
      assert.equal(countLines(scene, 'database'), savedLines, 'the volume does not have the data of the backup')
      assert.equal(countLines(scene, 'database.*'), replacedLines, 'the replaced data is lost')
      database.acknowledged = savedLines
    },
    reset: () => removeCopies(scene),
  }
}

async function point(scene: Scene): Promise<Cycle> {
  const { shell, manager, database } = scene
  const removeAll = `essaim volume history --format '{{.ID}}' database >points
    for id in $(grep manual points); do essaim volume point rm $id; done`
  let savedLines = 0
  await eventually('the first point', () => shell.run('essaim volume point create database'))
  return {
    prepare: async () => (savedLines = await scene.write(database)),
    perform: () => whileWriting(scene, shell.run(`${removeAll}; essaim volume point create database`)),
    async verify() {
      const copies = join(manager.dataRoot, 'volumes/@points/*/_data/visits')
      await eventually('the drafts to be deleted', async () => globSync(copies).length === 1)
      assert(countLines(scene, '@points/*') >= savedLines, 'the point lacks acknowledged writes')
    },
  }
}

function joinSwarm(scene: Scene): Cycle {
  const { cluster, manager, shell } = scene
  const worker = cluster.host('w1')
  const hasJoined = async (): Promise<boolean> =>
    // The client prints nothing if the request fails.
    !['inactive', ''].includes(await worker.docker('info', '--format', '{{.Swarm.LocalNodeState}}'))
  return {
    async perform() {
      const token = await manager.docker('swarm', 'join-token', '--quiet', 'worker')
      if (!(await hasJoined())) await cluster.join(worker, manager, token)
      await untilReady(scene, worker)
    },
    verify: () => cluster.curl(`http://${worker.address}:${scene.bystander.port}/`),
    async reset() {
      if (await hasJoined()) await worker.docker('swarm', 'leave')
      await shell.run('docker node ls --quiet --filter role=worker | xargs --no-run-if-empty docker node rm --force')
    },
  }
}

export const OPERATIONS: Readonly<Record<string, Operation>> = {
  startup: { hosts: ['m1'], setUp: (scene) => startup(scene, 'SIGKILL') },
  manager: { hosts: ['m1'], calls: /^manager |\/manager\./, setUp: (scene) => startup(scene, 'SIGTERM') },
  run: { hosts: ['m1'], setUp: run },
  exec: { hosts: ['m1'], setUp: exec },
  connect: { hosts: ['m1'], setUp: connect },
  release: { hosts: ['m1'], setUp: release },
  prune: { hosts: ['m1'], setUp: prune },
  move: { hosts: ['m1', 'w1'], setUp: move },
  backup: { hosts: ['m1'], setUp: backup },
  restore: { hosts: ['m1'], setUp: restore },
  point: { hosts: ['m1'], setUp: point },
  join: { hosts: ['m1', 'w1'], setUp: joinSwarm },
}

async function untilReady({ manager }: Scene, { name }: TestHost): Promise<void> {
  await eventually(`${name} to be ready`, async () => {
    const { status, body } = await manager.api('GET', '/nodes')
    assert.equal(status, 200, JSON.stringify(body))
    const nodes = body as readonly { Description?: { Hostname: string }; Status: { State: string } }[]
    return nodes.some(({ Description, Status }) => Description?.Hostname === name && Status.State === 'ready')
  })
}

/** Writes to the database until the work ends. Requests may fail meanwhile. */
async function whileWriting(scene: Scene, work: Promise<unknown>): Promise<void> {
  const ended = Promise.allSettled([work])
  while ((await Promise.race([ended, delay(WRITE_PAUSE_MS)])) === undefined)
    await Promise.allSettled([scene.write(scene.database)])
  await work
}

async function enableBackups({ shell, manager, database }: Scene): Promise<void> {
  const target = join(manager.host.stateDir, 'backups')
  mkdirSync(target)
  await eventually('the cluster to know the volume', async () => (await volumesNamed(manager, database.name))[0])
  // A scheduled backup would change what a restore brings back.
  await shell.run(`essaim backup enable --to ${target} --schedule '0 0 1 1 *'`)
}

/** Returns the most lines that a volume of the manager with such a name has. */
function countLines({ manager }: Scene, pattern: string): number {
  const files = globSync(join(manager.dataRoot, 'volumes', pattern, '_data/visits'))
  return Math.max(0, ...files.map((file) => readFileSync(file, 'utf8').split('\n').length - 1))
}

const removeCopies = ({ shell }: Scene): Promise<string> =>
  shell.run("docker volume ls --quiet | grep '^database.' | xargs --no-run-if-empty docker volume rm")
