/** The dashboard's frame in Chromium: the live map, Ctrl+K, and a lost connection. */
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
  await page.locator('.cell[data-service=web]').first().hover()
  await awaitCells(page, '[data-kin]', 3)
  assert.equal(await page.locator('.cell[data-kin][data-service=web]').count(), 3)
  await manager.docker('service', 'scale', '--detach', 'web=1')
  await awaitCells(page, '[data-service=web]', 1)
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
