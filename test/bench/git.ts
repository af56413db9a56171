/**
 * Deploying from git, on one manager: the time from a webhook to the new page, the first request to a sleeping preview
 * with PostgreSQL, and the processor time of repositories without changes. The server is git's `http-backend`, over HTTPS.
 *
 *     npm run bench -- git [STACKS [PREVIEWS [SECONDS]]] [--json]     default: 100 stacks, 20 previews, 2400 s
 */
import { readFileSync } from 'node:fs'
import { setTimeout as delay } from 'node:timers/promises'
import { loadImages } from '../apps/images.ts'
import { eventually } from '../kit/cluster.ts'
import { databaseFiles, GitScene } from '../kit/git.ts'
import { median, print, row } from './kit/rows.ts'

const [stacks = 100, previews = 20, seconds = 2_400] = process.argv
  .slice(2)
  .filter((word) => /^\d+$/.test(word))
  .map(Number)
const ROUNDS = 3
const TICKS_PER_SECOND = 100

await using scene = await GitScene.start('bgit')

/** Of essaimd, and of its children that have ended, such as git. */
async function readCpuSeconds(): Promise<number> {
  const stat = await scene.host.host.run(['cat', `/proc/${await scene.host.daemonPid()}/stat`])
  return (
    stat
      .replace(/.*\) /, '')
      .split(' ')
      .slice(11, 15)
      .reduce((sum, ticks) => sum + Number(ticks), 0) / TICKS_PER_SECOND
  )
}

async function timed(work: () => Promise<unknown>): Promise<number> {
  const startMs = performance.now()
  await work()
  return (performance.now() - startMs) / 1_000
}

const ca = readFileSync(`${scene.users.folder}/ca.pem`, 'utf8')
const countLooks = (): number => scene.requests.filter(({ url }) => url.includes('/info/refs')).length
scene.commit('public', { 'compose.yaml': 'services: { app: { image: "base:1", deploy: { replicas: 0 } } }' })
for (let at = 0; at < stacks; at += 1) {
  const body = { URL: `https://${scene.address}:8443/public.git#main`, CA: ca, AdminRights: true }
  await scene.host.api('POST', `/stacks/idle${at}/git`, body)
  await scene.until(`idle${at}`, 'main', ({ State }) => State === 'complete')
}
await delay(5_000)
const [cpuBefore, looksBefore] = [await readCpuSeconds(), countLooks()]
await delay(seconds * 1_000)
const [cpu, looks] = [(await readCpuSeconds()) - cpuBefore, countLooks() - looksBefore]
for (let at = 0; at < stacks; at += 1) await scene.host.api('DELETE', `/stacks/idle${at}/git`)
const cpuAfter = await readCpuSeconds()
await delay(seconds * 250)
const idleShare = ((await readCpuSeconds()) - cpuAfter) / (seconds / 4)

await loadImages([scene.host], 'postgres')
scene.commit('shop', databaseFiles('shop.example.org'))
await scene.run(`essaim stack grant shop --image base --image postgres --domain shop.example.org
  essaim stack env set shop PASSWORD=a; essaim stack env set --previews shop PASSWORD=b
  essaim stack deploy ${scene.flags('shop')} shop
  essaim stack update --previews 'p*' --preview-domain '*.test.example.org' --preview-sleep 2s --preview-limit ${previews} shop`)
const [pushes, wakes]: [number[], number[]] = [[], []]
for (let round = 0; round < ROUNDS; round += 1) {
  const commit = scene.commit('shop', { 'site/index.html': `page ${round}` })
  const isLive = async (): Promise<boolean> => (await scene.visit('shop.example.org')) === `page ${round}`
  pushes.push(await timed(() => scene.callWebhook('shop').then(() => eventually('the page', isLive, 120_000))))
  await scene.until('shop', 'main', ({ Commit, State }) => Commit === commit && State === 'complete')
}
for (let at = 0; at < previews; at += 1) await scene.push('shop', {}, `p${at}`)
const countContainers = async (): Promise<number> =>
  (await scene.host.docker('ps', '--format', '{{.Names}}')).split('\n').filter((name) => name.includes('-preview-'))
    .length
for (let round = 0; round < ROUNDS; round += 1) {
  await eventually('all previews to sleep', async () => (await countContainers()) === 0, 60_000)
  const answer = await scene.visit(
    `p${round % previews}.test.example.org`,
    '/cgi-bin/sql?select+42',
    '-w',
    '%{time_total}',
  )
  if (!answer.startsWith('42\n')) throw new Error(answer)
  wakes.push(Number(answer.slice(3)))
}

print([
  row('webhook to new page, median', median(pushes), 's'),
  row(`first response of one of ${previews} previews with PostgreSQL, median`, median(wakes), 's'),
  row(`${stacks} stacks without changes, above an idle essaimd`, (cpu / seconds - idleShare) * 100, '% of a core'),
  row('processor time of one look', ((cpu - idleShare * seconds) / looks) * 1_000, 'ms'),
])
