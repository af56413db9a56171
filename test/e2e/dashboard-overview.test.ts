/** The dashboard's frame in Chromium: the live map, Ctrl+K, a repair, and a lost connection. */
import assert from 'node:assert/strict'
import { after, before, test } from 'node:test'
import type { Page } from 'playwright-core'
import { findViolations, LocalDashboard, TestBrowser } from '../kit/browser.ts'
import { eventually, TestCluster, type TestHost } from '../kit/cluster.ts'

const started = new AsyncDisposableStack()
let manager: TestHost
let browser: TestBrowser
let dashboard: LocalDashboard

before(async () => {
  const cluster = started.use(await TestCluster.start({ name: 'e2dmap', hosts: ['m1'] }))
  manager = cluster.host('m1')
  await cluster.formSwarm(['m1'])
  await cluster.importDemoImage('demo:1')
  for (const name of ['web', 'mail']) await manager.docker('service', 'create', '--detach', '--name', name, 'demo:1')
  browser = started.use(await TestBrowser.start())
  dashboard = started.use(await LocalDashboard.start(['-H', `unix://${manager.socket}`]))
})

after(() => started.disposeAsync())

const awaitCells = (page: Page, selector: string, count: number) =>
  eventually(`${count} cells ${selector}`, async () => (await page.locator(`.cell${selector}`).count()) === count)

test('the map shows tasks that start and stop, and pointing at a cell marks the tasks of its service', async () => {
  await using page = await browser.open(await dashboard.link())
  await awaitCells(page, '.running[data-service=mail]', 1)
  await manager.docker('service', 'scale', '--detach', 'web=3')
  await awaitCells(page, '.running[data-service=web]', 3)
  // A problem that comes or goes moves the map away under the pointer.
  await eventually('the marks', async () => {
    await page.locator('.cell[data-service=web]').first().hover()
    const marked = await page.evaluate(
      '[...document.querySelectorAll("[data-kin]")].map((cell) => cell.dataset.service)',
    )
    return String(marked) === 'web,web,web'
  })
  await manager.docker('service', 'scale', '--detach', 'web=1')
  await awaitCells(page, '[data-service=web]', 1)
})

test('at 1,280 pixels, a long name of an image leaves room for all headings of the services', async (t) => {
  const image = 'registry.example.org/department/guestbook/application:2027.01.04'
  await manager.docker('tag', 'demo:1', image)
  await manager.docker('service', 'create', '--detach', '--no-resolve-image', '--replicas=0', '--name=long', image)
  t.after(() => manager.docker('service', 'rm', 'long'))
  await using page = await browser.open(await dashboard.link(), { viewport: { width: 1280, height: 800 } })
  const frame = page.getByRole('group', { name: 'Services' })
  await frame.getByText(image).waitFor()
  const overflow =
    '((table) => table.scrollWidth - table.clientWidth)(document.querySelector(".table[aria-label=Services]"))'
  assert.equal(await page.evaluate(overflow), 0)
})

test('Ctrl+K leads to an action of a service with the keyboard alone', async () => {
  await using page = await browser.open(await dashboard.link())
  await awaitCells(page, '[data-service=mail]', 1)
  await page.keyboard.press('Control+k')
  await page.getByRole('combobox', { name: 'Search' }).fill('scale mai')
  await page.getByRole('option', { name: 'Scale mail', selected: true }).waitFor()
  assert.deepEqual(await findViolations(page), [])
  await page.keyboard.press('Enter')
  await page.getByRole('dialog', { name: 'Scale mail' }).waitFor()
})

test('Ctrl+K finds images, and tasks by their name or id', async () => {
  await using page = await browser.open(await dashboard.link())
  const taskId = await page.locator('.cell[data-service=mail]').first().getAttribute('data-task')
  await page.keyboard.press('Control+k')
  for (const [query, name] of [
    ['demo:1', 'demo:1 Image'],
    ['web.', /^web\.\d Task on m1/],
    [taskId!, 'mail.1 Task on m1'],
  ] as const) {
    await page.getByRole('combobox', { name: 'Search' }).fill(query)
    await page.getByRole('option', { name, selected: true }).waitFor()
  }
})

test('a service that runs out of memory is repaired from the overview', async (context) => {
  // dd reads 40 MiB, and then waits for a reader of the pipe.
  const command = ['sh', '-c', 'mkfifo /pipe; exec 3<>/pipe; exec dd if=/dev/zero of=/pipe bs=40M count=1']
  const flags = '--detach --name greedy --limit-memory 16M --restart-delay 1s --stop-grace-period 0s --no-healthcheck'
  await manager.docker('service', 'create', ...flags.split(' '), 'demo:1', ...command)
  context.after(() => manager.docker('service', 'rm', 'greedy'))
  await using page = await browser.open(await dashboard.link())
  await page.getByRole('link', { name: 'Raise the limit' }).click()
  await page.getByLabel('Memory limit').fill('128')
  await page.getByText('essaim service update --limit-memory 128M greedy').waitFor()
  assert.deepEqual(await findViolations(page), [])
  await page.getByRole('button', { name: 'Update' }).click()
  await eventually('dd to write', () =>
    manager.docker('exec', 'greedy.1', 'busybox', 'timeout', '2', 'busybox', 'head', '-c', '1', '/pipe'),
  )
})

test('the page says that its connection is lost, keeps the old data, and follows the cluster again afterwards', async () => {
  await using page = await browser.open(await dashboard.link())
  await awaitCells(page, '.running[data-service=mail]', 1)
  const banner = page.getByText('The connection to the cluster is lost.')
  await manager.killDaemon('SIGKILL')
  await banner.waitFor()
  await page.getByRole('heading', { name: 'Overview', level: 1 }).waitFor()
  assert.equal(await page.locator('.cell[data-service=mail]').count(), 1)
  await manager.startDaemon()
  await banner.waitFor({ state: 'detached' })
  await eventually('the manager to accept a change', () => manager.docker('service', 'scale', '--detach', 'mail=2'))
  await awaitCells(page, '[data-service=mail]', 2)
  assert.deepEqual(browser.faults, [])
})

test('a large map draws only the cells near the window, and describes all nodes to screen readers', async () => {
  const flags = '--detach --name many --replicas 250 --constraint node.hostname==nowhere'
  await manager.docker('service', 'create', ...flags.split(' '), 'demo:1')
  await using page = await browser.open(await dashboard.link(), { viewport: { width: 400, height: 200 } })
  const comb = page.locator('[role=img][aria-label="250 tasks of many"]')
  await comb.waitFor({ state: 'attached' })
  await awaitCells(page, '[data-service=many]', 0)
  // A problem that comes or goes moves the map.
  await eventually('the cells', async () => {
    await page.locator('.homeless').scrollIntoViewIfNeeded()
    return (await comb.locator('[data-task]').count()) === 250
  })
  await page.evaluate('scrollTo(0, 0)')
  await awaitCells(page, '[data-service=many]', 0)
  assert.deepEqual(browser.faults, [])
})
