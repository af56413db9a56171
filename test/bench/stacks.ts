/**
 * Measures the leader's CPU time for one release, among few stacks and among many.
 *
 *     npm run bench -- stacks [--json] [--stacks 10,1000] [--rounds 15]
 *
 * Each size is a cluster of one manager process and ten simulated agents (kit/fleet.ts). The clusters take turns. Each
 * stack has a network, a secret, a web service with an HTTP route, and a service with a volume. The release changes the
 * image of the web service. It is planned first and then polled, as `essaim stack deploy` does.
 *
 * No essaimd runs, so the benchmark makes its calls: it confirms the delivery of images, and then asks which images the
 * nodes must keep. That garbage collection reads all releases, and has its own row.
 */
import assert from 'node:assert/strict'
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { parseArgs } from 'node:util'
import pLimit from 'p-limit'
import { ControlService, UpdateHttpRequest } from '../../proto/gen/control.ts'
import type { ReleaseRequest } from '../../proto/gen/releases.ts'
import { callUnary, serverStream } from '../../src/manager/rpc/index.ts'
import type { Release } from '../../src/shared/api-types/releases.ts'
import { toRequest } from '../sim/release-scene.ts'
import { AgentProcesses } from './kit/agent-processes.ts'
import { ManagerProcesses, preciseCpuMsOf, type ManagerProcess } from './kit/managers.ts'
import { median, print, row } from './kit/rows.ts'

const { values: options } = parseArgs({
  options: {
    json: { type: 'boolean' },
    stacks: { type: 'string', default: '10,1000' },
    rounds: { type: 'string', default: '15' },
  },
})
const AGENTS = 10
const CONCURRENT_DEPLOYS = 50
/** In each cluster, so that V8 has optimised the same code. */
const WARM_UP = { rounds: 10, stacks: 10 }
const POLL_MS = 250
const CALL = { timeoutMs: 300_000 }

await using cleanup = new AsyncDisposableStack()
let version = 0

function createRequest(index: number): ReleaseRequest {
  version += 1
  const name = `app${index}`
  const labels = {
    [`traefik.http.routers.${name}.rule`]: `Host(\`${name}.example.com\`)`,
    [`traefik.http.services.${name}.loadbalancer.server.port`]: '80',
  }
  const update = { monitorNs: 1e6 }
  const web = { image: `web:${version}`, secret: 'key', labels, update }
  const files = { uploads: [`${name}_files`], labels: { 'essaim.restore-points': 'off' }, update }
  return toRequest({ name, services: { web, files }, secrets: { key: 'secret' } })
}

async function deploy({ local }: ManagerProcess, request: ReleaseRequest): Promise<void> {
  let release = JSON.parse((await callUnary(local, ControlService.createRelease, request, CALL)).json) as Release
  const selector = { stack: request.stack, number: release.Number, user: '' }
  while (release.State === 'running') {
    await sleep(POLL_MS)
    release = JSON.parse((await callUnary(local, ControlService.getRelease, selector, CALL)).json) as Release
  }
  assert.equal(release.State, 'complete', JSON.stringify(release))
}

async function planAndDeploy(leader: ManagerProcess, index: number): Promise<void> {
  const request = createRequest(index)
  await callUnary(leader.local, ControlService.planRelease, request, CALL)
  await deploy(leader, request)
}

async function confirmDeliveries({ local }: ManagerProcess, signal: AbortSignal): Promise<void> {
  const confirmed = new Set<string>()
  const result = { $case: 'delivered', value: true } as const
  for await (const { works } of serverStream(local, ControlService.watchImageWork, {}, signal)) {
    const open = works.filter(({ key }) => !confirmed.has(key))
    for (const { key } of open) confirmed.add(key)
    await Promise.all(
      open.map((work) =>
        callUnary(local, ControlService.recordImageResult, { ...work, hiddenFiles: [], result }, CALL),
      ),
    )
  }
}

async function collectImages({ local }: ManagerProcess): Promise<void> {
  await callUnary(local, ControlService.listKeptImages, {}, CALL)
  await callUnary(local, ControlService.recordLostImages, { references: [] }, CALL)
}

async function startCluster(): Promise<ManagerProcess> {
  const directory = await mkdtemp(join(tmpdir(), 'essaim-bench-'))
  cleanup.defer(() => rm(directory, { recursive: true, force: true }))
  const managers = cleanup.use(await ManagerProcesses.start(directory, 1))
  const token = (await managers.cluster()).rootCa?.joinTokens?.worker ?? ''
  const agents = cleanup.adopt(new AgentProcesses(token, AGENTS, managers.addresses), (each) => each.kill())
  await agents.joined()
  await agents.connect()
  const { signal } = cleanup.adopt(new AbortController(), (each) => each.abort())
  confirmDeliveries(managers.first, signal).catch((error: unknown) => {
    if (!signal.aborted) throw error
  })
  return managers.first
}

async function fill(leader: ManagerProcess, stacks: number): Promise<void> {
  await callUnary(leader.local, ControlService.updateHttp, UpdateHttpRequest.create({ enabled: true }), CALL)
  const indexes = Array.from({ length: stacks }, (_, index) => index)
  const limit = pLimit(CONCURRENT_DEPLOYS)
  await limit.map(indexes, (index) => deploy(leader, createRequest(index)))
  for (let round = 0; round < WARM_UP.rounds; round += 1)
    await limit.map(indexes.slice(0, WARM_UP.stacks), (index) => planAndDeploy(leader, index))
}

async function measureCpuMs({ pid }: ManagerProcess, work: () => Promise<void>): Promise<number> {
  const before = preciseCpuMsOf(pid)
  await work()
  return preciseCpuMsOf(pid) - before
}

const clusters = []
for (const stacks of options.stacks.split(',').map(Number)) {
  const leader = await startCluster()
  await fill(leader, stacks)
  process.stderr.write(`${stacks} stacks are deployed; the manager has the pid ${leader.pid}\n`)
  clusters.push({ stacks, leader, releasesMs: Array<number>(), collectionsMs: Array<number>() })
}
for (let round = 0; round < Number(options.rounds); round += 1) {
  for (const { leader, releasesMs, collectionsMs } of clusters) {
    releasesMs.push(await measureCpuMs(leader, () => planAndDeploy(leader, 0)))
    collectionsMs.push(await measureCpuMs(leader, () => collectImages(leader)))
  }
}
print(
  clusters.flatMap(({ stacks, releasesMs, collectionsMs }) => [
    row(`${stacks} stacks: CPU of a release`, median(releasesMs), 'ms'),
    row(`${stacks} stacks: CPU of the garbage collection of images`, median(collectionsMs), 'ms'),
  ]),
)
