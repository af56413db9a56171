/** Containers and their connections survive when essaimd is killed or stopped. The next essaimd adopts them. */
import assert from 'node:assert/strict'
import { spawn, type ChildProcess } from 'node:child_process'
import { existsSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as delay } from 'node:timers/promises'
import { after, before, test } from 'node:test'
import { ROOT, TestCluster, eventually, type TestHost } from '../kit/cluster.ts'
import { leftOver, snapshotOf, type HostSnapshot } from '../kit/host-snapshot.ts'
import { logLines, managerState } from '../kit/manager-state.ts'
import { settledTasks, tasksOf } from '../kit/service-tasks.ts'

const IMAGE = 'restart:1'
/** Longer than any restart in this file, so that no node is declared down. */
const HEARTBEAT = '60s'
const KILLS = 10
/** Printed, so that a failure can be run again. */
const SEED = Number(process.env['ESSAIM_TEST_SEED'] ?? 20_261)
/** Longer than a start of a container takes on a quiet machine. */
const MAX_KILL_DELAY_MS = 700
/** Waits for a signal from the test, then exits with 3. */
const ENDS_ON_SIGNAL = ['sh', '-c', 'while [ ! -e /tmp/go ]; do sleep 0.1; done; exit 3']
const ECHO = ['nc', '-ll', '-p', '7', '-e', '/bin/cat']

let cluster: TestCluster
let manager: TestHost
let worker: TestHost
let clean: HostSnapshot

before(async () => {
  cluster = await TestCluster.start({ name: 'e2rst', prefix: '198.18.63', hosts: ['m1', 'w1'] })
  manager = cluster.host('m1')
  worker = cluster.host('w1')
  await cluster.formSwarm(['m1'])
  await manager.docker('swarm', 'update', '--dispatcher-heartbeat', HEARTBEAT)
  await cluster.importDemoImage(IMAGE)
  // The first container and the first task create the permanent objects, such as the default bridge.
  await worker.docker('run', '--rm', IMAGE, 'true')
  await createService('web', '--publish', '8080:7', IMAGE, ...ECHO)
  await settledTasks(manager, 'web', 1)
  await manager.docker('service', 'rm', 'web')
  clean = await eventually('nothing to run', async () => {
    const now = await snapshotOf(worker)
    // The ingress network goes a little later than the last published port, and changes the text of a rule.
    const hasOverlay = now['rules']?.some((line) => /"ov\d+"/.test(line))
    return !now['processes']?.includes('nc') && !hasOverlay && now
  })
})
after(async () => cluster[Symbol.asyncDispose]())

test('processes and connections survive kill -9 of essaimd, and the next daemon knows what happened meanwhile', async () => {
  await worker.docker('run', '--detach', '--name', 'echo', '--publish', '7070:7', IMAGE, ...ECHO)
  await worker.docker(
    'run',
    '--detach',
    '--name',
    'counter',
    IMAGE,
    'sh',
    '-c',
    'i=0; while true; do i=$((i+1)); echo $i; sleep 0.05; done',
  )
  await worker.docker('run', '--detach', '--name', 'ender', IMAGE, ...ENDS_ON_SIGNAL)
  await worker.docker('run', '--detach', '--name', 'gone', '--rm', IMAGE, ...ENDS_ON_SIGNAL)
  await worker.docker('run', '--detach', '--name', 'again', '--restart', 'always', IMAGE, ...ENDS_ON_SIGNAL)
  await createService('web', '--publish', '8080:7', IMAGE, ...ECHO)
  await createService('once', '--restart-condition', 'none', IMAGE, ...ENDS_ON_SIGNAL)
  const [web] = await settledTasks(manager, 'web', 1)
  const [once] = await settledTasks(manager, 'once', 1)
  const pids = new Map(
    await Promise.all(
      ['echo', 'counter', 'ender', 'gone', 'again'].map(async (name) => [name, await pidOf(name)] as const),
    ),
  )
  const managerBefore = await managerState(manager)
  using plain = await Held.open(cluster, worker.address, 7070)
  using meshed = await Held.open(cluster, manager.address, 8080)

  await worker.docker('exec', '--detach', 'counter', 'sleep', '1000')
  await Promise.all([worker.killDaemon('SIGKILL'), manager.killDaemon('SIGKILL')])

  await plain.ask()
  await meshed.ask()
  for (const pid of [...pids.values(), web?.Status.ContainerStatus?.PID]) assert.ok(existsSync(`/proc/${String(pid)}`))
  for (const pid of [pids.get('ender'), pids.get('gone'), pids.get('again'), once?.Status.ContainerStatus?.PID]) {
    writeFileSync(`/proc/${String(pid)}/root/tmp/go`, '')
    await eventually('the process to exit', async () => !existsSync(`/proc/${String(pid)}/root/tmp`))
  }
  await Promise.all([worker.startDaemon(), manager.startDaemon()])

  await plain.ask()
  await meshed.ask()
  assert.equal(await pidOf('echo'), pids.get('echo'))
  assert.equal(await worker.docker('exec', 'echo', 'echo', 'inside'), 'inside')
  assert.equal(await worker.docker('inspect', '--format', '{{.State.Status}} {{.State.ExitCode}}', 'ender'), 'exited 3')
  assert.equal(await worker.docker('wait', 'ender'), '3')
  await eventually(
    'the container of --rm to be removed',
    async () => (await worker.tryDocker('inspect', 'gone')).status !== 0,
  )
  await eventually(
    'the container of --restart always to run again',
    async () =>
      (await worker.docker('inspect', '--format', '{{.State.Running}}', 'again')) === 'true' &&
      (await pidOf('again')) !== pids.get('again'),
  )
  await assertCounts('counter')
  // This includes the monitor of the exec that had just started.
  await eventually('all monitors to be out of the cgroup of the daemon', async () => monitorsWithDaemon() === 0)
  const names = (await worker.docker('ps', '--format', '{{.Names}}')).split('\n')
  for (const name of ['echo', 'counter']) assert.ok(names.includes(name), names.join())
  await assertManagerAdopted(managerBefore)
  await eventually('the exit code of the task that ended meanwhile', async () => {
    const [task] = await tasksOf(manager, 'once')
    return task?.Status.State === 'failed' && task.Status.ContainerStatus?.ExitCode === 3
  })
  const [same] = await settledTasks(manager, 'web', 1)
  assert.equal(same?.ID, web?.ID)
  assert.equal(same?.Status.ContainerStatus?.PID, web?.Status.ContainerStatus?.PID)
  assert.match(await worker.docker('exec', same?.Status.ContainerStatus?.ContainerID ?? '', 'echo', 'inside'), /inside/)
})

function monitorsWithDaemon(): number {
  const { host } = worker
  return host.pids().filter((pid) => {
    try {
      return (
        readFileSync(`/proc/${pid}/comm`, 'utf8') === 'conmon\n' &&
        readFileSync(`/proc/${pid}/cgroup`, 'utf8')
          .split('\n')
          .some((line) => line.endsWith(host.cgroup))
      )
    } catch {
      return false
    }
  }).length
}

test('SIGTERM stops essaimd cleanly; containers and connections survive', async (t) => {
  const pid = await pidOf('echo')
  using plain = await Held.open(cluster, worker.address, 7070)
  const startMs = performance.now()
  await worker.killDaemon('SIGTERM')
  t.diagnostic(`ended after ${Math.round(performance.now() - startMs)} ms`)
  assert.ok(!worker.log().includes('stopping took too long'))
  await plain.ask()
  await eventually(
    'the manager to know that it restarts',
    async () =>
      (await manager.docker('node', 'inspect', '--format', '{{.Status.State}} {{.Status.Message}}', 'w1')) ===
      'unknown restarting',
  )
  await worker.startDaemon()
  await plain.ask()
  assert.equal(await pidOf('echo'), pid)
  await assertCounts('counter')
  await eventually(
    'the node to be ready',
    async () => (await manager.docker('node', 'inspect', '--format', '{{.Status.State}}', 'w1')) === 'ready',
  )
})

test(`${KILLS} kills at random instants of starts and stops (seed ${SEED}): nothing acknowledged is lost, nothing leaks`, async () => {
  await manager.docker('service', 'rm', 'web', 'once')
  await eventually(
    'the tasks to be removed',
    async () => (await worker.docker('ps', '--all', '--quiet', '--filter', 'label=com.docker.swarm.task.id')) === '',
  )
  await removeAll()
  const random = generator(SEED)
  for (let round = 0; round < KILLS; round += 1) {
    const work = workload(round)
    await delay(random() * MAX_KILL_DELAY_MS)
    await worker.killDaemon('SIGKILL')
    const acknowledged = await work
    await worker.startDaemon()
    await assertConsistent(`seed ${SEED}, round ${round}`, acknowledged)
  }
  await removeAll()
  await eventually('nothing to be left over', async () => {
    const left = leftOver(clean, await snapshotOf(worker))
    if (left.length > 0) throw new Error(left.join('\n'))
    return true
  })
})

async function createService(name: string, ...args: readonly string[]): Promise<void> {
  await manager.docker('service', 'create', '--detach', '--name', name, '--constraint', 'node.role==worker', ...args)
}

const pidOf = async (container: string): Promise<number> =>
  Number(await worker.docker('inspect', '--format', '{{.State.Pid}}', container))

/** Asserts that the container's log has consecutive numbers and still grows. */
async function assertCounts(container: string): Promise<void> {
  const numbers = async (): Promise<readonly number[]> =>
    (await worker.docker('logs', container)).split('\n').filter(Boolean).map(Number)
  const first = await numbers()
  assert.deepEqual(
    first,
    first.map((_, at) => at + 1),
  )
  await eventually('the log to go on', async () => (await numbers()).length > first.length)
}

async function assertManagerAdopted(before: { readonly pid: number; readonly raftTerm: number }): Promise<void> {
  const now = await eventually('the manager to respond', () => managerState(manager))
  assert.equal(now.pid, before.pid)
  assert.equal(now.raftTerm, before.raftTerm)
  assert.ok(logLines(manager).some(({ msg, pid }) => msg === 'manager process adopted' && pid === before.pid))
}

/** Starts, stops and removes containers concurrently. Returns those whose last acknowledged operation was a start. */
async function workload(round: number): Promise<readonly string[]> {
  const earlier = (await worker.tryDocker('ps', '--quiet', '--no-trunc')).stdout.split('\n').filter(Boolean)
  const [stopped = 'none', removed = 'none', restarted = 'none'] = earlier
  const [first, second] = await Promise.all([
    worker.tryDocker(
      'run',
      '--detach',
      '--name',
      `a${round}`,
      '--publish',
      String(9_000 + round),
      IMAGE,
      'sleep',
      '10000',
    ),
    worker.tryDocker('run', '--detach', '--name', `b${round}`, '--restart', 'always', IMAGE, 'sleep', '10000'),
    worker.tryDocker('stop', '--time', '0', stopped),
    worker.tryDocker('rm', '--force', removed),
    worker.tryDocker('restart', '--time', '0', restarted),
  ])
  return [first, second].filter(({ status }) => status === 0).map(({ stdout }) => stdout.trim())
}

async function assertConsistent(where: string, acknowledged: readonly string[]): Promise<void> {
  for (const id of acknowledged)
    assert.equal(
      await worker.docker('inspect', '--format', '{{.State.Running}}', id),
      'true',
      `${where}: ${id} was started`,
    )
  // A restarting container has no process for a moment.
  await eventually(`${where}: a process of its own for each that runs`, async () => {
    const running = (await worker.docker('ps', '--quiet', '--no-trunc')).split('\n').filter(Boolean)
    if (running.length === 0) return true
    const pids = (await worker.docker('inspect', '--format', '{{.State.Pid}}', ...running)).split('\n')
    assert.deepEqual(
      pids.filter((pid) => !existsSync(`/proc/${pid}/ns`)),
      [],
      `of ${running.join()}: ${pids.join()}`,
    )
    return new Set(pids).size === running.length
  })
  const [last] = acknowledged
  if (last !== undefined) assert.equal(await worker.docker('exec', last, 'echo', 'inside'), 'inside', where)
}

async function removeAll(): Promise<void> {
  const all = (await worker.docker('ps', '--all', '--quiet')).split('\n').filter(Boolean)
  if (all.length > 0) await worker.docker('rm', '--force', ...all)
}

/** Numbers in [0, 1) from a seed (mulberry32). */
function generator(seed: number): () => number {
  let state = seed >>> 0
  return () => {
    state = (state + 0x6d2b79f5) >>> 0
    let mixed = Math.imul(state ^ (state >>> 15), state | 1)
    mixed ^= mixed + Math.imul(mixed ^ (mixed >>> 7), mixed | 61)
    return ((mixed ^ (mixed >>> 14)) >>> 0) / 4_294_967_296
  }
}

/** A TCP connection from outside the hosts that stays open. */
class Held implements Disposable {
  readonly #client: ChildProcess
  #received = ''

  private constructor(client: ChildProcess) {
    this.#client = client
    client.stdout?.on('data', (data: Buffer) => (this.#received += data.toString()))
  }

  static async open(of: TestCluster, address: string, port: number): Promise<Held> {
    const client = join(ROOT, 'test/integration/overlay/echo-client.ts')
    const [file, ...args] = of.network.enterOutside([process.execPath, client, 'tcp', address, String(port), 'hold'])
    const held = new Held(spawn(file, args, { stdio: ['pipe', 'pipe', 'inherit'] }))
    await held.ask()
    return held
  }

  /** Sends a byte and waits for it to come back. */
  async ask(): Promise<void> {
    const before = this.#responses
    this.#client.stdin?.write('\n')
    await eventually('a response on a connection that is held', async () => {
      if (this.#client.exitCode !== null) throw new Error(`the connection ended: ${this.#received}`)
      return this.#responses > before
    })
  }

  get #responses(): number {
    return this.#received.split('?').length - 1
  }

  [Symbol.dispose](): void {
    this.#client.kill('SIGKILL')
  }
}
