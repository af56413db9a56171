/**
 * Deploys a file of deploy/examples as a contained stack, and uses it during an update, a drain and a restart of all
 * nodes.
 */
import assert from 'node:assert/strict'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as delay } from 'node:timers/promises'
import { ROOT, TestCluster, eventually, type TestHost } from '../kit/cluster.ts'
import { assertContained } from '../kit/contained.ts'
import { runningTasksOf, settledTasks } from '../kit/service-tasks.ts'
import { Shell } from '../kit/shell.ts'
import { loadImages, type AppImage } from './images.ts'

/** A database needs a while for its first start, above all on a busy machine. */
const TIMEOUT_MS = 240_000
const WRITE_PAUSE_MS = 500

export interface Application {
  /** Name of the file in deploy/examples. The stack has the name `app`. */
  readonly file: string
  readonly images: readonly AppImage[]
  readonly secrets?: readonly string[]
  /** Number of tasks by service. The first service is updated, and a node of it is drained. */
  readonly services: Readonly<Record<string, number>>
  /** The services that keep the host's ids. */
  readonly usingHost?: readonly string[]
  /** Prepares the application. It is repeated until it succeeds. */
  prepare?(cluster: TestCluster): Promise<unknown>
  /** Stores a number with the application's own client. Resolves only if the application has acknowledged it. */
  write(cluster: TestCluster, number: number): Promise<unknown>
  read(cluster: TestCluster): Promise<readonly number[]>
}

/** Runs a script in a task of a service. */
export const inTask = (cluster: TestCluster, service: string, script: string): Promise<string> =>
  cluster.host('m1').docker('exec', `app_${service}`, 'timeout', '10', 'bash', '-eo', 'pipefail', '-c', script)

export const parseNumbers = (text: string): readonly number[] => text.split(/\s+/).filter(Boolean).map(Number)

/** Keeps writing, and remembers what was acknowledged. */
class Client implements AsyncDisposable {
  readonly #cluster: TestCluster
  readonly #app: Application
  readonly #acknowledged: number[] = []
  readonly #writing: Promise<void>
  #lastError: unknown
  #stopped = false

  constructor(cluster: TestCluster, app: Application) {
    this.#cluster = cluster
    this.#app = app
    this.#writing = this.#write()
  }

  async #write(): Promise<void> {
    for (let number = 1; !this.#stopped; number += 1) {
      await this.#app.write(this.#cluster, number).then(
        () => this.#acknowledged.push(number),
        (error: unknown) => (this.#lastError = error),
      )
      await delay(WRITE_PAUSE_MS)
    }
  }

  /** Resolves when the application takes writes again, and has all that it has acknowledged. */
  async check(when: string): Promise<void> {
    const count = this.#acknowledged.length
    const isWriting = async (): Promise<true> => {
      assert.ok(this.#acknowledged.length > count + 1, String(this.#lastError))
      return true
    }
    await eventually(`writes ${when}`, isWriting, TIMEOUT_MS)
    const expected = new Set(this.#acknowledged)
    const hasAll = async (): Promise<true> => {
      assert.deepEqual([...expected.difference(new Set(await this.#app.read(this.#cluster)))], [])
      return true
    }
    // A replica may be behind. But a write that never appears is a wrong result, for which no test is repeated.
    await eventually(`all acknowledged writes ${when}`, hasAll, TIMEOUT_MS).catch((error: unknown) =>
      assert.fail(String(error)),
    )
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#stopped = true
    await this.#writing
  }
}

export async function surviveOrdeal(app: Application): Promise<void> {
  await using cluster = await TestCluster.start({ name: 'apps', hosts: ['m1', 'w1', 'w2'] })
  const m1 = cluster.host('m1')
  // The name of a stopped task must fail immediately, as with a real name server. Redis Sentinel blocks during a
  // lookup, and starts no failover while it is that slow.
  for (const { host } of cluster.hosts) writeFileSync(join(host.stateDir, 'etc/resolv.conf'), 'nameserver 127.0.0.1\n')
  await Promise.all([cluster.formSwarm(['m1']), loadImages(cluster.hosts, ...app.images)])
  using sh = new Shell(m1)
  for (const name of app.secrets ?? []) await sh.run(`openssl rand -hex 20 | docker secret create ${name} -`)
  await sh.run('essaim stack contain app')
  await sh.run(`docker stack deploy -c ${join(ROOT, 'deploy/examples', app.file)} app`)
  const services = Object.entries(app.services).map(([name, count]) => [`app_${name}`, count] as const)
  const [first = ''] = services[0] ?? []
  const settled = (): Promise<unknown> =>
    Promise.all(services.map(([name, count]) => settledTasks(m1, name, count, TIMEOUT_MS)))
  try {
    await settled()
    await eventually('the application to be prepared', async () => (await app.prepare?.(cluster)) !== false, TIMEOUT_MS)
    await using client = new Client(cluster, app)
    await client.check('at the start')
    await assertAllContained(cluster, app)
    await update(m1, first)
    await client.check('after an update')
    await whileDrained(m1, first, () => client.check('while a node is drained'))
    await settled()
    await Promise.all(cluster.hosts.map(({ host }) => host.kill()))
    for (const host of cluster.hosts) await cluster.startAgain(host)
    await client.check('after all nodes were killed')
    await settled()
    await assertAllContained(cluster, app)
  } catch (error) {
    const state = await sh.try(
      `docker stack ps --no-trunc app; for name in ${services.map(([name]) => name).join(' ')}; do docker service logs --tail 15 $name; done`,
    )
    throw new Error(`${String(error)}\n${state.stdout}${state.stderr}`, { cause: error })
  }
}

async function assertAllContained(cluster: TestCluster, { services, usingHost = [] }: Application): Promise<void> {
  const names = Object.keys(services).filter((name) => !usingHost.includes(name))
  for (const name of names) await assertContained(cluster, `app_${name}`)
}

async function update(manager: TestHost, service: string): Promise<void> {
  await manager.docker('service', 'update', '--detach', '--env-add', 'VERSION=2', service)
  const isDone = async (): Promise<true> => {
    assert.equal(await manager.docker('service', 'inspect', '-f', '{{.UpdateStatus.State}}', service), 'completed')
    return true
  }
  await eventually(`the update of ${service}`, isDone, TIMEOUT_MS)
}

async function whileDrained(manager: TestHost, service: string, action: () => Promise<void>): Promise<void> {
  const [{ NodeID: node } = { NodeID: '' }] = await runningTasksOf(manager, service)
  await manager.docker('node', 'update', '--availability', 'drain', node)
  const isEmpty = async (): Promise<boolean> =>
    !/^Running/m.test(await manager.docker('node', 'ps', '--format', '{{.CurrentState}}', node))
  await eventually('the drained node to be empty', isEmpty, TIMEOUT_MS)
  await action()
  await manager.docker('node', 'update', '--availability', 'active', node)
}
