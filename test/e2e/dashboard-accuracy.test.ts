/** The dashboard in Chromium shows what is so, to each role: logs, routes, volumes, the history and Ctrl+K. */
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { after, afterEach, before, test } from 'node:test'
import type { Locator, Page } from 'playwright-core'
import { backupsOf, inTask } from '../kit/backup-cluster.ts'
import { findViolations, LocalDashboard, TestBrowser } from '../kit/browser.ts'
import { eventually, TestCluster, type TestHost } from '../kit/cluster.ts'
import { TestUsers } from '../kit/users.ts'

const USERS = { ada: '--role admin', dev: '--role deployer --stack shop', vic: '--role viewer --stack shop' }
type User = keyof typeof USERS

const VOLUME = 'shop_uploads-of-the-customers'
const ORDER = '{"msg":"paid","order_id":9007199254740993,"time":"15ms","total":1.10,"cart":{"id":18014398509481985}}'
const SHOP = `services:
  db:
    image: shop:1
    command: [sh, -c, 'cat /order; echo "$$(busybox seq 400; echo needle; busybox seq 401 800)"; exec sleep 100000']
    healthcheck: { disable: true }
    stop_grace_period: 0s
    configs: [order]
    volumes: ['uploads-of-the-customers:/data']
  cache:
    image: shop:1
    stop_grace_period: 0s
    volumes: ['cache:/data']
configs: { order: { file: ./order.json } }
volumes: { uploads-of-the-customers: {}, cache: {} }
`

/** The program listens on port 80. */
const toLabels = (name: string): readonly string[] => [
  `traefik.http.routers.${name}.rule=Host(\`${name}.test\`)`,
  `traefik.http.services.${name}.loadbalancer.server.port=81`,
]

const started = new AsyncDisposableStack()
let m1: TestHost
let users: TestUsers
let browser: TestBrowser
const pages = {} as Record<User, Page>

before(async () => {
  const cluster = started.use(await TestCluster.start({ name: 'e2true', hosts: ['m1'] }))
  m1 = cluster.host('m1')
  users = started.use(new TestUsers(cluster, m1))
  // A backup of everything is slow on a busy machine.
  users.timeoutMs = 300_000
  await Promise.all([cluster.formSwarm(['m1']), cluster.importDemoImage('shop:1')])
  users.write('compose.yaml', SHOP)
  users.write('order.json', `${ORDER}\n`)
  await users.run('local', 'essaim api enable; essaim http enable; essaim stack deploy shop')
  browser = started.use(await TestBrowser.start())
  for (const [name, flags] of Object.entries(USERS)) {
    await users.add(name, flags, name === 'dev' ? '--image shop' : '')
    const dashboard = started.use(await LocalDashboard.startAs(users, name))
    const options = { reducedMotion: 'reduce', viewport: { width: 1280, height: 800 } } as const
    pages[name as User] = await browser.open(await dashboard.link(), options)
  }
})
afterEach(() => assert.deepEqual(browser.faults.splice(0), []))
after(() => started.disposeAsync())

/** @param view the part of the URL after `#/` */
async function visit(user: User, view: string): Promise<Page> {
  const page = pages[user]
  await page.goto(`${new URL(page.url()).origin}/#/${view}`)
  return page
}

const findRow = (page: Page, text: string | RegExp): Locator => page.getByRole('row').filter({ hasText: text })

async function confirm(page: Page, name: string): Promise<void> {
  await page.getByRole('dialog').getByRole('button', { name, exact: true }).click()
  await page.getByRole('dialog').waitFor({ state: 'detached' })
}

test('a JSON line shows its values as they were written', async () => {
  const page = await visit('vic', 'logs?grep=paid')
  const line = page.locator('.logs-text').filter({ hasText: 'paid' })
  assert.equal(
    await line.innerText(),
    'paid order_id=9007199254740993 time=15ms total=1.10 cart={"id":18014398509481985}',
  )
})

test('a line that a search has found leads to the lines around it, and Back to the search', async () => {
  const page = await visit('vic', 'services/shop_db?tab=logs&grep=needle')
  const log = page.getByRole('log')
  await log.getByText('needle').waitFor()
  assert.deepEqual(await findViolations(page), [])
  await log.getByRole('link', { name: 'Lines around' }).click()
  for (const text of ['400', '401']) await log.getByText(text, { exact: true }).waitFor()
  const [frame, found] = await Promise.all([log.boundingBox(), log.locator('mark').boundingBox()])
  assert.ok(frame!.y < found!.y && found!.y < frame!.y + frame!.height, 'the line is in view')
  await page.goBack()
  await log.getByText('401', { exact: true }).waitFor({ state: 'detached' })
  assert.equal(await page.getByRole('searchbox').inputValue(), 'needle')
})

test('a route whose tasks refuse connections is not shown as healthy', async (t) => {
  const labels = toLabels('deaf').flatMap((label) => ['--label', label])
  await m1.docker(
    'service',
    'create',
    '-d',
    '--name=deaf',
    '--replicas=3',
    '--stop-grace-period=0s',
    ...labels,
    'shop:1',
  )
  t.after(() => m1.docker('service', 'rm', 'deaf'))
  const page = await visit('ada', 'routes')
  await findRow(page, 'deaf.test').getByText('0 of 3 tasks healthy').waitFor()
  assert.match(await users.run('local', 'essaim http ls'), /deaf +0\/3/)
  await m1.docker('service', 'update', '-d', '--label-add', labels.at(-1)!.replace('81', '80'), 'deaf')
  await findRow(page, 'deaf.test').getByText('3 tasks', { exact: true }).waitFor()
})

test('a trace says why a task is not ready', async (t) => {
  const web = { image: 'shop:1', healthcheck: { disable: true }, deploy: { labels: toLabels('late') } }
  users.write('late.yaml', JSON.stringify({ services: { web: { ...web, stop_grace_period: '0s' } } }))
  await users.run('local', 'essaim stack deploy --detach -c late.yaml late')
  t.after(() => users.try('local', 'essaim stack cancel late; essaim stack rm late'))
  const page = await visit('ada', 'routes?url=http://late.test')
  await page.getByText('late_web.1: port 81 does not accept connections: the program listens on port 80').waitFor()
})

test('what a role may not see is not shown as absent', async () => {
  const viewer = await visit('vic', 'volumes')
  await findRow(viewer, VOLUME).getByRole('link', { name: 'shop_db' }).waitFor()
  await visit('vic', 'nodes/m1')
  await findRow(viewer, VOLUME).getByRole('link', { name: 'shop_db' }).waitFor()
  await visit('vic', 'services/shop_db?tab=settings')
  await viewer.getByText("Only the stack's deployers see its mounts").waitFor()
  await visit('vic', 'stacks/shop')
  await viewer.locator('.diagram').getByRole('link', { name: VOLUME }).waitFor()
  await viewer.getByText("Only the stack's deployers see its domains").waitFor()
  const deployer = await visit('dev', 'settings?tab=images')
  await deployer.getByText('You have loaded no images here').waitFor()
  await visit('dev', 'settings?tab=secrets')
  await deployer.getByText('No secrets that you may see').waitFor()
})

test('Ctrl+K finds actions by the words of their commands, and prefers the object that was named', async () => {
  const page = await visit('dev', 'nodes')
  for (const [query, option, dialog] of [
    ['rollback shop', 'Roll back shop Action', /^Roll.* shop\b(?!_)/],
    ['stop shop', 'Stop shop Action', /^Stop shop$/],
    ['stop shop_db', 'Stop shop_db Action', /^Stop shop_db$/],
    ['restart shop', 'Restart shop Action', /^Restart shop$/],
    ['backup shop_cache', 'Back up shop_cache Action', /^Back up shop_cache$/],
    ['secret create', 'Create a secret Action', /^Create a secret$/],
  ] as const) {
    await page.keyboard.press('Control+k')
    await page.getByRole('combobox', { name: 'Search' }).fill(query)
    await page.getByRole('option', { name: option, exact: true, selected: true }).waitFor()
    await page.keyboard.press('Enter')
    await page.getByRole('dialog', { name: dialog }).getByRole('button', { name: 'Cancel' }).click()
    await page.getByRole('dialog').waitFor({ state: 'detached' })
  }
})

test('a volume that was never tested is not counted as a failed test', async () => {
  await users.run('local', `essaim backup enable --to ${join(m1.host.stateDir, 'backups')} --tests off`)
  await Promise.all([backupsOf(m1, VOLUME), backupsOf(m1, 'shop_cache')])
  await users.run('local', 'essaim backup now; essaim backup test shop_cache')
  const page = await visit('ada', 'settings?tab=backups')
  await page.getByText('1 volume passed, 1 volume not tested yet').waitFor()
})

test('after a restore, the replaced data comes first and has its size, although the pointer is on the list', async () => {
  await inTask(m1, 'shop_db', 'busybox dd if=/dev/urandom of=/data/orders bs=1M count=3')
  const page = await visit('dev', `volumes/${VOLUME}`)
  const history = page.getByRole('table', { name: 'History' })
  await findRow(page, 'the backup target').first().hover()
  await users.run('dev', `essaim backup restore ${VOLUME}`)
  await findRow(page, 'Replaced data').getByText('3 MiB').waitFor()
  const times = await Promise.all((await history.locator('time').all()).map((time) => time.getAttribute('datetime')))
  assert.deepEqual(times, times.toSorted().toReversed())
})

test('long names of volumes leave room for all columns', async () => {
  for (const width of [360, 1280]) {
    await pages.ada.setViewportSize({ width, height: 800 })
    for (const view of ['volumes', 'nodes/m1']) {
      const page = await visit('ada', view)
      await page.getByRole('heading', { level: 1, name: view === 'volumes' ? 'Volumes' : 'm1' }).waitFor()
      await findRow(page, 'before-restore').waitFor()
      const frame = 'document.querySelector(".table[aria-label=Volumes]")'
      assert.equal(await page.evaluate(`${frame}.scrollWidth - ${frame}.clientWidth`), 0, `${view} at ${width}`)
    }
  }
})

test('a deployer removes the data that a restore has replaced', async () => {
  const page = await visit('dev', `volumes/${VOLUME}`)
  await page.getByRole('link', { name: 'Replaced data' }).click()
  await page.getByRole('button', { name: 'Remove' }).click()
  await page.getByText(/^essaim volume rm \S+\.before-restore-\w+@m1$/).waitFor()
  assert.deepEqual(await findViolations(page), [])
  await confirm(page, 'Remove')
  await page.getByRole('table', { name: 'Removed volumes' }).getByText('before-restore').waitFor()
  assert.doesNotMatch(await users.run('local', 'essaim volume ls'), /before-restore/)
})

test('the history has an entry for each restore and drain, with its user', async () => {
  const page = await visit('ada', `volumes/${VOLUME}`)
  await findRow(page, 'the backup target').first().getByRole('button', { name: 'Restore' }).click()
  await confirm(page, 'Restore')
  await visit('ada', 'nodes/m1?action=drain')
  await confirm(page, 'Drain the node')
  await visit('ada', 'history')
  await page.getByText('The node m1 was drained. By ada.').waitFor()
  await eventually('both restores', async () => (await page.getByText('was restored').count()) === 2)
  const restores = await page.getByText('was restored').allInnerTexts()
  assert.deepEqual(
    restores.map((text) => /By (\w+)\.$/.exec(text)?.[1]),
    ['ada', 'dev'],
  )
})
