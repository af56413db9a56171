/** The cluster of a sweep, with the services, images and data that no fault may harm. */
import assert from 'node:assert/strict'
import { DAEMON, MANAGER, readProc } from '../chaos/machine.ts'
import { eventually, TestCluster, type TestHost } from '../kit/cluster.ts'
import { injectAtStartup, injectFaults, type FaultRule, type Injector } from '../kit/faults/index.ts'
import { Shell } from '../kit/shell.ts'

export const IMAGE = 'demo:1'
/** No container uses this image and this volume between faults. Each has a file with its own name. */
export const UNUSED = { image: 'unused-image', volume: 'unused-volume' }

const WATCH_MS = 200
/** Stands for the unit's `TimeoutStartSec`, which ends a Node.js that could not create its first threads. */
const BOOT_TIMEOUT_MS = 20_000
/** Node.js ends this way when libuv or V8 cannot continue. */
const ABORT_SIGNALS: readonly unknown[] = ['SIGABRT', 'SIGTRAP', 'SIGILL']
/** The API may already respond when a later part fails to start. One more line can follow the reason. */
const FAILED_START = /(^|\n)essaimd: .*\n(.*\n)?$/
/** The only deliberate abort. The thread would otherwise apply the host's rules inside a container. */
const STRANDED_THREAD = "cannot return to the host's network namespace\n"

/** A service that appends a line to its volume for each request, and responds with the number of lines. */
export interface Counter {
  /** Of the service and its volume. */
  readonly name: string
  readonly port: number
  acknowledged: number
}

export class Scene implements AsyncDisposable {
  readonly cluster: TestCluster
  readonly manager: TestHost
  readonly shell: Shell
  /** No operation concerns it. */
  readonly bystander: Counter = { name: 'bystander', port: 8001, acknowledged: 0 }
  /** Operations move, back up and restore its volume. */
  readonly database: Counter = { name: 'database', port: 8002, acknowledged: 0 }
  /** Violations that no later recovery makes up for. */
  readonly violations = new Set<string>()
  /** A daemon may refuse to start while system calls fail. */
  readonly #starting = new Set<TestHost>()
  readonly #watchTimer = setInterval(() => this.#watch(), WATCH_MS)

  private constructor(cluster: TestCluster) {
    this.cluster = cluster
    this.manager = cluster.host('m1')
    this.shell = new Shell(this.manager)
  }

  /** @param hosts `m1`, and any workers */
  static async start(hosts: readonly string[]): Promise<Scene> {
    await using onFailure = new AsyncDisposableStack()
    const scene = onFailure.use(new Scene(await TestCluster.start({ name: 'sweep', hosts })))
    await scene.#populate()
    onFailure.move()
    return scene
  }

  get counters(): readonly Counter[] {
    return [this.bystander, this.database]
  }

  async #populate(): Promise<void> {
    const { cluster, manager } = this
    await manager.docker('swarm', 'init', '--advertise-addr', manager.address, '--task-history-limit', '1')
    await cluster.importDemoImage(IMAGE)
    for (const host of cluster.hosts) {
      const script = `echo ${UNUSED.image} >/file; echo ${UNUSED.volume} >/data/file`
      await host.docker('run', '--name', 'stopped', '-v', `${UNUSED.volume}:/data`, IMAGE, 'sh', '-c', script)
      await host.docker('commit', 'stopped', UNUSED.image)
    }
    for (const { name, port } of this.counters)
      await this.shell.run(`docker service create --detach --no-resolve-image --name ${name} --publish ${port}:80 \\
        --stop-signal KILL --mount source=${name},target=/data ${IMAGE} httpd -f -h /counter -r writer-of-${name}`)
    for (const counter of this.counters) await eventually(`${counter.name} to serve`, () => this.write(counter))
  }

  /** Returns the new number of lines. Notes a violation if acknowledged ones are missing. */
  async write(counter: Counter): Promise<number> {
    const expected = counter.acknowledged + 1
    const response = await this.cluster.curl(`http://${this.manager.address}:${counter.port}/`)
    const count = Number(/^visit (\d+)/.exec(response)?.[1] ?? assert.fail(`${counter.name} responds: ${response}`))
    if (count < expected) this.violations.add(`${counter.name} has lost ${expected - count} acknowledged writes`)
    counter.acknowledged = count
    return count
  }

  /** Returns the first process of each container that runs the service, according to the kernel. */
  listWriters({ name }: Counter): readonly number[] {
    const pids = this.cluster.hosts.flatMap((host) => findProcesses(host, new RegExp(`^httpd.*writer-of-${name}`)))
    return pids.filter((pid) => /^NSpid:.*\t1$/m.test(readProc(pid, 'status')))
  }

  /** Applies the rules to essaimd and its manager. If essaimd is stopped, they apply to its startup. */
  inject(host: TestHost, rules: readonly FaultRule[]): Promise<Injector> {
    // Tracing is slow, and a manager that runs outlives an essaimd that refuses to start.
    const isForDaemon = rules.length > 0 && rules.every(({ match }) => match.source.startsWith('^essaimd '))
    const managers = isForDaemon ? [] : findProcesses(host, MANAGER)
    if (host.daemon?.pid !== undefined) return injectFaults([host.daemon.pid, ...managers], rules)
    this.startDaemon(host)
    return injectAtStartup(host.daemon, rules, managers)
  }

  async stopDaemon(host: TestHost, signal: NodeJS.Signals): Promise<void> {
    host.daemon?.kill(signal)
    host.daemon = undefined
    await eventually('essaimd to stop', async () => findProcesses(host, DAEMON).length === 0)
  }

  /** Does not wait until essaimd responds. */
  startDaemon(host: TestHost): void {
    this.#starting.add(host)
    host.spawnDaemon()
    const { daemon } = host
    // Many starts in a row may be refused. Each has its own timeout.
    const isReplaced = (): boolean => host.daemon !== daemon
    eventually('essaimd to respond', async () => isReplaced() || (await host.ping())).then(
      () => isReplaced() || this.#starting.delete(host),
      () => this.violations.add(`essaimd of ${host.name} does not start`),
    )
    const killIfStuck = (): void => {
      if (/^Threads:\t[12]$/m.test(readProc(daemon?.pid ?? 0, 'status'))) daemon?.kill('SIGKILL')
    }
    setTimeout(killIfStuck, BOOT_TIMEOUT_MS).unref()
  }

  /** Rejects if essaimd exits before it responds, and then leaves it stopped. Never resolves. */
  untilStartIsRefused(host: TestHost): Promise<never> {
    const { daemon } = host
    return new Promise((_, reject) => {
      daemon?.once('exit', () => {
        if (host.daemon !== daemon || !this.#starting.has(host)) return
        host.daemon = undefined
        reject(new Error(`essaimd refuses to start: ${host.log().slice(-300)}`))
      })
    })
  }

  /** Looks for second writers, and restarts essaimd as systemd does. */
  #watch(): void {
    for (const counter of this.counters)
      if (this.listWriters(counter).length > 1) this.violations.add(`${counter.name} has two writers`)
    for (const host of this.cluster.hosts) {
      const status = host.daemon?.exitCode ?? host.daemon?.signalCode ?? null
      if (status === null) continue
      const hasAborted = ABORT_SIGNALS.includes(status) || host.log().endsWith(STRANDED_THREAD)
      const wasStarting = this.#starting.has(host) || FAILED_START.test(host.log())
      if (!wasStarting && !hasAborted) this.violations.add(`essaimd of ${host.name} exited with ${status}`)
      this.startDaemon(host)
    }
  }

  async [Symbol.asyncDispose](): Promise<void> {
    clearInterval(this.#watchTimer)
    this.shell[Symbol.dispose]()
    await this.cluster[Symbol.asyncDispose]()
  }
}

function findProcesses({ host }: TestHost, commandLine: RegExp): readonly number[] {
  return host.pids().filter((pid) => commandLine.test(readProc(pid, 'cmdline')))
}
