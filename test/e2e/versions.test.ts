/**
 * Upgrades a cluster to the next release, one machine after the other, and checks that no manager can be downgraded.
 * The old release is this checkout, or ESSAIM_TEST_PRODUCT.
 */
import assert from 'node:assert/strict'
import { mkdtempSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import { setTimeout as delay } from 'node:timers/promises'
import { PRODUCT, TestCluster, eventually, type TestHost } from '../kit/cluster.ts'
import { buildNextRelease, NEXT_VERSION } from '../kit/next-release.ts'

const IMAGE = 'versions:1'
/** Timeout for starting a manager on a busy machine. */
const TIMEOUT_MS = 120_000

let cluster: TestCluster
let directory: string
let next: string

before(async () => {
  directory = mkdtempSync('/tmp/e2ver-')
  next = join(directory, 'next')
  buildNextRelease(next)
  cluster = await TestCluster.start({ name: 'e2ver', prefix: '198.18.97', hosts: ['m1', 'm2', 'm3'] })
  await cluster.formSwarm(['m1', 'm2', 'm3'])
  await cluster.importDemoImage(IMAGE, [cluster.host('m1')])
  await cluster.host('m1').docker('run', '--detach', '--name', 'lives', IMAGE)
})
after(async () => {
  await cluster[Symbol.asyncDispose]()
  rmSync(directory, { recursive: true, force: true })
})

/** Writes continuously through any manager that responds. `stop` returns the acknowledged names. */
function writer(): { stop(): Promise<readonly string[]> } {
  const acknowledged: string[] = []
  let stopped = false
  const done = (async () => {
    for (let at = 0; !stopped; at += 1) {
      const Name = `written-${at}`
      const host = cluster.hosts[at % cluster.hosts.length] as TestHost
      const reply = await host
        .api('POST', '/v1.50/configs/create', { Name, Data: Buffer.from(Name).toString('base64') })
        .catch(() => undefined)
      if (reply?.status === 201) acknowledged.push(Name)
      await delay(20)
    }
  })()
  return {
    async stop() {
      stopped = true
      await done
      return acknowledged
    },
  }
}

async function change(host: TestHost, product: string): Promise<void> {
  await host.killDaemon('SIGTERM')
  host.product = product
  await host.startDaemon()
}

const pid = (): Promise<string> =>
  cluster.host('m1').docker('inspect', '--format', '{{.State.Running}} {{.State.Pid}}', 'lives')
const versions = async (): Promise<readonly string[]> =>
  (
    await cluster
      .host('m1')
      .docker('node', 'inspect', '--format', '{{.Description.Engine.EngineVersion}}', 'm1', 'm2', 'm3')
  ).split('\n')
const configs = async (host: TestHost): Promise<ReadonlySet<string>> =>
  new Set((await host.docker('config', 'ls', '--format', '{{.Name}}')).split('\n'))

test('versions mix during an upgrade under load: nothing acknowledged is lost, no container stops', async () => {
  const running = await pid()
  const writing = writer()
  for (const [at, host] of cluster.hosts.entries()) {
    await change(host, next)
    await eventually(
      `${at + 1} nodes of the new version`,
      async () => (await versions()).filter((version) => version === NEXT_VERSION).length === at + 1,
      TIMEOUT_MS,
    )
    await eventually(
      'three managers',
      async () =>
        (await host.docker('node', 'ls', '--format', '{{.ManagerStatus}}'))
          .split('\n')
          .filter((status) => /Leader|Reachable/.test(status)).length === 3,
      TIMEOUT_MS,
    )
    await host.docker('config', 'create', `with-${at + 1}-new`, '/etc/hostname')
  }
  const acknowledged = await writing.stop()
  assert.ok(acknowledged.length > 0)
  for (const host of cluster.hosts) {
    const found = await configs(host)
    assert.deepEqual(
      acknowledged.filter((name) => !found.has(name)),
      [],
    )
  }
  assert.equal(await pid(), running)
})

test('after a complete upgrade, a downgraded manager refuses to start until it is upgraded again', async () => {
  const host = cluster.host('m3')
  const old = cluster.host('m1')
  await eventually(
    'the new level to be in force',
    async () =>
      (
        await Promise.all(cluster.hosts.map((each) => each.host.run(['sh', '-c', `cat ${each.dataRoot}/manager.log`])))
      ).some((log) => log.includes('raise-feature-level')),
    TIMEOUT_MS,
  )
  const { product } = host
  await change(host, PRODUCT)
  await eventually(
    'the refusal',
    async () => /written by a later version of Essaim/.test(await host.docker('info')),
    TIMEOUT_MS,
  )
  assert.match(await old.docker('config', 'create', 'meanwhile', '/etc/hostname'), /^\w+$/, 'the others go on')
  await change(host, product)
  await eventually(
    'it to know what was written meanwhile',
    async () => (await configs(host)).has('meanwhile'),
    TIMEOUT_MS,
  )
})
