/**
 * How fast the dashboard's overview is, and what it costs a manager. Chromium, without a GPU, shows it through
 * `essaim dashboard`.
 *
 *     npm run bench -- dashboard [--json] [--nodes 100] [--tasks 5000] [--seconds 30]
 *
 * The manager is a real node. Its workers are simulated agents without containers (kit/fleet.ts). The page is measured
 * with one real service, and again with all workers and tasks. CPU time is that of essaimd and the manager process.
 */
import { readFileSync } from 'node:fs'
import { setTimeout as sleep } from 'node:timers/promises'
import { parseArgs } from 'node:util'
import type { Page } from 'playwright-core'
import { LocalDashboard, TestBrowser } from '../kit/browser.ts'
import { TestCluster } from '../kit/cluster.ts'
import { AgentProcesses } from './kit/agent-processes.ts'
import { cpuSecondsOf } from './kit/managers.ts'
import { median, print, row, type Row } from './kit/rows.ts'

const { values: options } = parseArgs({
  allowPositionals: true,
  options: {
    json: { type: 'boolean' },
    nodes: { type: 'string', default: '100' },
    tasks: { type: 'string', default: '5000' },
    seconds: { type: 'string', default: '30' },
  },
})
const nodes = Number(options.nodes)
const tasks = Number(options.tasks)
const seconds = Number(options.seconds)
const ROUNDS = 5
const SERVICES = 50

await using cluster = await TestCluster.start({ name: 'bdash', prefix: '198.18.151', hosts: ['m1'] })
const manager = cluster.host('m1')
await Promise.all([cluster.formSwarm(['m1']), cluster.importDemoImage('demo:1')])
await using browser = await TestBrowser.start()
using dashboard = await LocalDashboard.start(['-H', `unix://${manager.socket}`])

async function createService(Name: string, Replicas: number, constraint: string): Promise<void> {
  const TaskTemplate = { ContainerSpec: { Image: 'demo:1' }, Placement: { Constraints: [constraint] } }
  const spec = { Name, Mode: { Replicated: { Replicas } }, TaskTemplate }
  const { status, body } = await manager.api('POST', '/services/create', spec)
  if (status !== 201) throw new Error(JSON.stringify(body))
}

/** Resolves to the page's clock at the first frame that has the element. Playwright's own waits poll too rarely. */
const untilShown = (page: Page, selector: string): Promise<number> =>
  page.evaluate(`new Promise(function look(resolve) {
    requestAnimationFrame(() => (document.querySelector('${selector}') ? resolve(performance.now()) : look(resolve)))
  })`)

/** Returns the manager's load in percent of a core. */
async function measureLoad(): Promise<number> {
  const isDaemon = (pid: number) => /dist\/(essaimd|manager)\.js/.test(readFileSync(`/proc/${pid}/cmdline`, 'utf8'))
  const pids = manager.host.pids().filter(isDaemon)
  const read = (): number => pids.reduce((sum, pid) => sum + cpuSecondsOf(pid), 0)
  await sleep(5_000)
  const before = read()
  await sleep(seconds * 1_000)
  return ((read() - before) / seconds) * 100
}

/** Opens the page with an empty cache. Returns the time until the map shows, and the bytes of the page's own files. */
async function visit(): Promise<{ readonly page: Page; readonly shownMs: number; readonly bytes: number }> {
  const page = await browser.open(await dashboard.link())
  const shownMs = await untilShown(page, '[data-task]')
  const bytes = await page.evaluate<number>(`performance.getEntries()
    .filter(({ initiatorType }) => initiatorType !== 'fetch')
    .reduce((sum, { encodedBodySize = 0 }) => sum + encodedBodySize, 0)`)
  return { page, shownMs, bytes }
}

/** Returns the times between frames while the pointer crosses the map and a service gets new tasks. */
async function measureFrames(page: Page, name: string, role: string): Promise<readonly number[]> {
  await page.locator('[data-task]').first().scrollIntoViewIfNeeded()
  await page.evaluate(
    `times = []; void (function note() { requestAnimationFrame((at) => { times.push(at); note() }) })()`,
  )
  await createService(name, role === 'worker' ? 50 : 2, `node.role==${role}`)
  for (let step = 0; step < 50; step += 1) await Promise.all([page.mouse.move(300 + step * 20, 450), sleep(100)])
  return page.evaluate('times.slice(1).map((at, index) => at - times[index]).sort((a, b) => a - b)')
}

async function measure(size: string, role: string): Promise<readonly Row[]> {
  const closed = await measureLoad()
  const shown = [] as number[]
  const changed = [] as number[]
  for (let round = 0; round < ROUNDS; round += 1) {
    const { page, shownMs } = await visit()
    // A large map draws only the cells near the window.
    const firstNode = await page
      .locator('.map-head', { hasText: role === 'worker' ? role : 'leader' })
      .locator('a')
      .first()
      .textContent()
    const startedMs = performance.now()
    await createService(`${role}${round}`, 1, `node.hostname==${firstNode}`)
    await untilShown(page, `[data-service="${role}${round}"]`)
    changed.push(performance.now() - startedMs)
    shown.push(shownMs)
    await page.context().close()
  }
  const { page, bytes } = await visit()
  const open = await measureLoad()
  const frames = await measureFrames(page, `${role}-moving`, role)
  await page.context().close()
  return [
    row(`${size}: files of the first page, compressed (goal 150)`, bytes / 1_000, 'kB'),
    row(`${size}: from the link to the map, median (goal 1000)`, median(shown), 'ms'),
    row(`${size}: from a new service to its cell, median (goal 1000)`, median(changed), 'ms'),
    row(`${size}: frame, median`, median(frames), 'ms'),
    row(`${size}: frame, 95th percentile`, frames[Math.floor(frames.length * 0.95)]!, 'ms'),
    row(`${size}: frame, longest`, frames.at(-1)!, 'ms'),
    row(`${size}: manager before a page was open`, closed, '% core'),
    row(`${size}: manager with an open page (goal: 2 more)`, open, '% core'),
    row(`${size}: manager after the page was closed`, await measureLoad(), '% core'),
  ]
}

await createService('web', 3, 'node.role==manager')
const small = await measure('1 node', 'manager')
const token = await manager.docker('swarm', 'join-token', '--quiet', 'worker')
const agents = new AgentProcesses(token, nodes, ['127.0.0.1:2377'], manager.host.enter([process.execPath]))
try {
  await agents.joined()
  await agents.connect()
  const replicas = Math.ceil(tasks / SERVICES)
  for (let index = 0; index < SERVICES; index += 1) await createService(`app${index}`, replicas, 'node.role==worker')
  await agents.running(replicas * SERVICES)
  print([...small, ...(await measure(`${nodes} nodes, ${tasks} tasks`, 'worker'))])
} finally {
  agents.kill()
}
