// Needs: restic faketime
/**
 * Runs a cluster through three years, a month at a time, and then leaves it switched off for a year. The tests continue
 * each other. MONTHS shortens the first part.
 *
 * HTTPS uses the owner's certificate. Pebble is written in Go, which ignores libfaketime, so it cannot issue for these
 * dates.
 */
import assert from 'node:assert/strict'
import { globSync, mkdirSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { after, before } from 'node:test'
import type { ClusterStatus } from '../../src/shared/api-types/status.ts'
import type { VolumeHistory } from '../../src/shared/api-types/volume-history.ts'
import { backupsOf, inTask, shell } from '../kit/backup-cluster.ts'
import { eventually, runCommand, TestCluster, type TestHost } from '../kit/cluster.ts'
import { FakeTime } from '../kit/fake-time.ts'
import { selfSigned } from '../kit/pebble.ts'
import { createScenario } from '../kit/replicated.ts'

const DAY_MS = 24 * 3_600_000
const MONTH_DAYS = 30
/** Nodes renew after 50 % to 80 % of this. The last fifth must contain a step, or the certificate would expire. */
const NODE_CERTIFICATE_DAYS = 180
const MONTHS = Number(process.env['MONTHS'] ?? 36)
const HTTPS_DAYS = 400
const KEY_DAYS = 365
/** The default retention: last=3,daily=7,weekly=4,monthly=6. */
const MOST_BACKUPS = 20
const SETTLE_MS = 240_000

const formatProject = (month: number): string => `services:
  web:
    build: { context: ., dockerfile_inline: "FROM base:1\\nLABEL month=${month}" }
    volumes: ["data:/data"]
    deploy:
      placement: { constraints: [node.role == worker] }
      update_config: { monitor: 1ms }
      labels:
        traefik.http.routers.web.rule: Host(\`shop.test\`)
        traefik.http.routers.web.tls: "true"
        traefik.http.services.web.loadbalancer.server.port: "80"
volumes: { data: {} }`

let cluster: TestCluster
let m1: TestHost, w1: TestHost
let project: string
let target: string
let days = 0
const times = new Map<TestHost, FakeTime>()
const scenario = createScenario(() => cluster)

/** A node distrusts a jump for a day, and deletes nothing by age meanwhile. Without its record, it trusts the date. */
async function boot(host: TestHost): Promise<void> {
  for (const file of globSync('{,*/}{,manager-}clock.json', { cwd: host.dataRoot })) rmSync(join(host.dataRoot, file))
  await cluster.startAgain(host, () => times.get(host)!.install())
}

/** Timers are monotonic, so a running daemon would not notice that days have passed. */
async function passDays(count: number, returning = cluster.hosts): Promise<void> {
  await Promise.all(cluster.hosts.map(({ host }) => host.kill()))
  // The lock of a killed restic expires after 30 minutes, but restic runs in a sandbox and does not see the days pass.
  for (const lock of globSync(join(target, '**/locks/*'))) rmSync(lock)
  days += count
  for (const time of times.values()) time.shift(days * DAY_MS)
  for (const host of returning) await boot(host)
}

async function release(month: number): Promise<void> {
  writeFileSync(join(project, 'compose.yaml'), formatProject(month))
  await eventually('a release', () => shell(m1, `cd ${project}`, 'essaim stack deploy shop'), SETTLE_MS)
}

const readStatus = async (): Promise<ClusterStatus> => (await m1.api('GET', '/status')).body as ClusterStatus
const readLedger = (): Promise<string> => inTask(w1, 'shop_web', 'cat /data/ledger')
const visit = (): Promise<string> =>
  eventually('the site', () => cluster.curl('https://shop.test/', '-fk', '--resolve', `shop.test:443:${m1.address}`))

async function measureDataRoots(): Promise<number> {
  const { stdout } = await runCommand('du', ['-sxkc', m1.dataRoot, w1.dataRoot])
  return Number(/(\d+)\stotal/.exec(stdout)?.[1])
}

async function expectProblem(kind: string): Promise<void> {
  await eventually(`the problem ${kind} on day ${days}`, async () =>
    (await readStatus()).Problems.some(({ Kind }) => Kind === kind),
  )
}

/** Does what the worker's error says. */
async function rejoinWorker(): Promise<void> {
  const readId = (): Promise<string> => w1.docker('info', '--format', '{{.Swarm.NodeID}}')
  const id = await readId()
  await eventually(
    'the advice of status',
    async () =>
      (await readStatus()).Problems.some(({ Advice }) => Advice.includes(`"essaim node add root@${w1.address}"`)),
    SETTLE_MS,
  )
  assert.match(await w1.docker('info', '--format', '{{.Swarm.Error}}'), /"essaim swarm join-token worker"/)
  await cluster.join(w1, m1, await m1.docker('swarm', 'join-token', '-q', 'worker'))
  assert.equal(await readId(), id)
}

before(async () => {
  cluster = await TestCluster.start({ name: 'years', hosts: ['m1', 'w1'] })
  ;[m1, w1] = cluster.hosts as [TestHost, TestHost]
  for (const host of cluster.hosts) times.set(host, new FakeTime(host))
  await Promise.all([
    cluster.formSwarm(['m1'], ['--cert-expiry', `${NODE_CERTIFICATE_DAYS * 24}h`]),
    cluster.importDemoImage('base:1', [m1]),
  ])
  project = join(m1.host.stateDir, 'project')
  target = join(m1.host.stateDir, 'backups')
  for (const directory of [project, target]) mkdirSync(directory)
  const certificate = join(m1.host.stateDir, 'shop.pem')
  writeFileSync(certificate, selfSigned('DNS:shop.test', { days: HTTPS_DAYS }))
  await shell(
    m1,
    'essaim http enable',
    `essaim secret create --label essaim.certificate=true shop-tls ${certificate}`,
    `essaim backup enable --to ${target} --tests off`,
    'essaim api enable',
    'essaim user add ana --role admin',
  )
  await release(0)
  await backupsOf(m1, 'shop_data')
})
after(() => cluster[Symbol.asyncDispose]())

scenario('a cluster runs for years: certificates renew or warn in time, and nothing grows', async () => {
  const sizes: number[] = []
  for (let month = 1; month <= MONTHS; month += 1) {
    await passDays(MONTH_DAYS)
    await release(month)
    await inTask(w1, 'shop_web', `echo ${month} >>/data/ledger; busybox sync`)
    await eventually('a backup', () => shell(m1, 'essaim backup now shop_data'), SETTLE_MS)
    await visit()
    if (days < KEY_DAYS && KEY_DAYS - days <= 30) await expectProblem('key-expiry')
    if (days < HTTPS_DAYS && HTTPS_DAYS - days <= 14) await expectProblem('certificate')
    sizes.push(await measureDataRoots())
    console.log(`month ${month}: ${sizes.at(-1)} KiB`)
  }
  assert.equal((await readLedger()).split('\n').length, MONTHS)
  const history = (await m1.api('GET', '/volume-history?volume=shop_data')).body as VolumeHistory
  assert.ok('Entries' in history && history.Entries.filter(({ Kind }) => Kind === 'backup').length <= MOST_BACKUPS)
  if (MONTHS < 36) return
  // The audit log is kept longest, for a year.
  assert.ok(sizes[35]! < 1.2 * sizes[23]!, `the data roots grow: ${sizes.join(', ')} KiB`)
  assert.match((await readStatus()).Reminder ?? '', /more than half a year old/)
})

scenario('a cluster that was off for a year returns with its data', async () => {
  const ledger = await readLedger()
  await passDays(365)
  await rejoinWorker()
  assert.equal(await readLedger(), ledger)
  await release(MONTHS + 1)
  await visit()
})

scenario('a worker that was off for a year returns with its data', async () => {
  const ledger = await readLedger()
  for (let month = 0; month < 12; month += 1) {
    await passDays(MONTH_DAYS, [m1])
    await expectProblem('node-down')
  }
  await boot(w1)
  await rejoinWorker()
  assert.equal(await readLedger(), ledger)
})
