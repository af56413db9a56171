/**
 * Deploying from git, on one manager: the time from a webhook to the new page, the first request to a sleeping preview
 * with PostgreSQL, and the CPU time of repositories without changes. The server is git's `http-backend`, over HTTPS.
 *
 *     npm run bench -- git [STACKS [PREVIEWS [SECONDS]]] [--json]     default: 100 stacks, 20 previews, 240 s
 *
 * SECONDS should be the pause between two polls of a repository. A second cluster runs the other measurements
 * meanwhile.
 */
import { readFileSync } from 'node:fs'
import { setTimeout as delay } from 'node:timers/promises'
import { loadImages } from '../apps/images.ts'
import { eventually } from '../kit/cluster.ts'
import { databaseFiles, GitScene } from '../kit/git.ts'
import { median, print, row, type Row } from './kit/rows.ts'

const [stacks = 100, previews = 20, seconds = 240] = process.argv
  .slice(2)
  .filter((word) => /^\d+$/.test(word))
  .map(Number)
const ROUNDS = 3
const TICKS_PER_SECOND = 100
/** The heaps shrink within a minute after the last work. That must not count. */
const SETTLE_MS = 75_000
const HOST = 'shop.example.org'

/** Of a process, its children that have ended, such as git, and those that run, such as the manager. */
function readCpuSeconds(pid: number): number {
  const ticks = readFileSync(`/proc/${pid}/stat`, 'utf8').replace(/.*\) /, '').split(' ').slice(11, 15).map(Number)
  const children = readFileSync(`/proc/${pid}/task/${pid}/children`, 'utf8').match(/\d+/g) ?? []
  const sum = (numbers: readonly number[]): number => numbers.reduce((a, b) => a + b, 0)
  return sum(ticks) / TICKS_PER_SECOND + sum(children.map(Number).map(readCpuSeconds))
}

/** @param onIdle is called when all stacks are deployed */
async function measureIdleStacks(onIdle: () => void): Promise<readonly Row[]> {
  await using scene = await GitScene.start('bgitidle')
  const pid = await scene.host.daemonPid()
  const measureShare = async (duration: number): Promise<number> => {
    const before = readCpuSeconds(pid)
    await delay(duration * 1_000)
    return (readCpuSeconds(pid) - before) / duration
  }
  const CA = readFileSync(`${scene.users.directory}/ca.pem`, 'utf8')
  const names = Array.from({ length: stacks }, (_, at) => `idle${at}`)
  for (const name of names) {
    scene.commit(`public-${name}`, {
      'compose.yaml': 'services: { app: { image: "base:1", deploy: { replicas: 0 } } }',
    })
    const URL = `https://${scene.address}:8443/public-${name}.git#main`
    await scene.host.api('POST', `/stacks/${name}/git`, { URL, CA, AdminRights: true })
  }
  for (const name of names) await scene.until(name, 'main', ({ State }) => State === 'complete')
  onIdle()
  await delay(SETTLE_MS)
  const seen = scene.requests.length
  const share = await measureShare(seconds)
  const polls = scene.requests.length - seen
  for (const name of names) await scene.host.api('DELETE', `/stacks/${name}/git`)
  await delay(SETTLE_MS)
  const added = share - (await measureShare(seconds / 2))
  return [
    row(`the whole node with ${stacks} stacks without changes`, share * 100, '% of a core'),
    row('of that, above the same node without repositories', added * 100, '% of a core'),
    row(`CPU time of each of the ${polls} polls in ${seconds} s`, ((added * seconds) / polls) * 1_000, 'ms'),
  ]
}

async function createPreviews(scene: GitScene): Promise<void> {
  await loadImages([scene.host], 'postgres')
  scene.commit('shop', databaseFiles(HOST))
  await scene.run(`essaim stack grant shop --image base --image postgres --domain ${HOST}
    essaim stack env set shop PASSWORD=a; essaim stack env set --previews shop PASSWORD=b
    essaim stack deploy ${scene.flags('shop')} shop
    essaim stack update --previews 'p*' --preview-domain '*.test.example.org' --preview-sleep 2s --preview-limit ${previews} shop`)
  for (let at = 0; at < previews; at += 1) {
    const { State, Error } = await scene.push('shop', {}, `p${at}`)
    if (!['complete', 'sleeping'].includes(State)) throw new RangeError(`the preview p${at} is ${State}: ${Error}`)
  }
}

/** Returns seconds. */
async function measurePush(scene: GitScene, page: string): Promise<number> {
  const commit = scene.commit('shop', { 'site/index.html': page })
  const startMs = performance.now()
  await scene.callWebhook('shop')
  await eventually('the page', async () => (await scene.visit(HOST)) === page, 120_000)
  const tookMs = performance.now() - startMs
  await scene.until('shop', 'main', ({ Commit, State }) => Commit === commit && State === 'complete')
  return tookMs / 1_000
}

/** Waits until no preview has a container. Returns seconds. */
async function measureWake(scene: GitScene, preview: number): Promise<number> {
  const isAsleep = async () => !(await scene.host.docker('ps', '--format', '{{.Names}}')).includes('-preview-')
  await eventually('all previews to sleep', isAsleep, 60_000)
  const response = await scene.visit(`p${preview}.test.example.org`, '/cgi-bin/sql?select+42', '-w', '%{time_total}')
  if (!response.startsWith('42\n')) throw new Error(response)
  return Number(response.slice(3))
}

async function measureSite(quiet: Promise<void>): Promise<readonly Row[]> {
  await using scene = await GitScene.start('bgit')
  await createPreviews(scene)
  await quiet
  const pushes: number[] = []
  const wakes: number[] = []
  for (let round = 0; round < ROUNDS; round += 1) pushes.push(await measurePush(scene, `page ${round}`))
  for (let round = 0; round < ROUNDS; round += 1) wakes.push(await measureWake(scene, round % previews))
  return [
    row('webhook to new page, median', median(pushes), 's'),
    row(`first response of one of ${previews} sleeping previews with PostgreSQL, median`, median(wakes), 's'),
  ]
}

let idle: Promise<readonly Row[]> = Promise.resolve([])
const quiet = new Promise<void>((resolve) => {
  idle = measureIdleStacks(resolve).finally(resolve)
})
print((await Promise.all([previews > 0 ? measureSite(quiet) : Promise.resolve([]), idle])).flat())
