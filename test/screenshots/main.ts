/**
 * Takes pictures of the dashboard on a real cluster: light and dark, desktop and phone, healthy and in trouble.
 *
 *     npm run screenshots -- [--out DIRECTORY] [--only REGEXP] [--scale PIXEL-RATIO] [--wait SECONDS]
 *
 * `--only` chooses among names such as `overview-healthy-light-desktop`. `--wait` lets the plots grow first.
 * The README's pictures come from `--out docs/images --only 'overview-healthy-.*-desktop'`.
 */
import { mkdirSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as delay } from 'node:timers/promises'
import { parseArgs } from 'node:util'
import type { Page } from 'playwright-core'
import type { Node } from '../../src/shared/api-types/cluster.ts'
import { LocalDashboard, TestBrowser } from '../kit/browser.ts'
import { ROOT, TestCluster } from '../kit/cluster.ts'
import { causeTrouble, deployStacks, HOSTS, sendTraffic, serveBackups, work } from './scene.ts'
import { VIEWS, type View } from './views.ts'

const SCREENS = { desktop: { width: 1440, height: 900 }, phone: { width: 390, height: 844 } }
const LOOKS = (['desktop', 'phone'] as const).flatMap((screen) =>
  (['light', 'dark'] as const).map((theme) => ({ screen, theme })),
)
/** These pictures show only the first screen. */
const FOR_README = /overview-healthy-.*-desktop/
/** Time for requests that begin after the first ones, and for transitions. */
const SETTLE_MS = 1_000

const { values: options } = parseArgs({
  options: {
    out: { type: 'string', default: join(ROOT, 'out/screenshots') },
    only: { type: 'string', default: '' },
    scale: { type: 'string', default: '2' },
    wait: { type: 'string', default: '120' },
  },
})

const listLooks = (view: View, state: string) =>
  LOOKS.map((look) => ({ ...look, name: `${view.name}-${state}-${look.theme}-${look.screen}` })).filter(({ name }) =>
    new RegExp(options.only).test(name),
  )

async function takePictures(page: Page, view: View, state: string): Promise<void> {
  const looks = listLooks(view, state)
  if (looks.length === 0) return
  const url = view.url.replace(/{(.*)}/, (_, name) => nodes.find((node) => node.Description.Hostname === name)!.ID)
  await page.setViewportSize(SCREENS.desktop)
  await page.goto(`${dashboard.origin}/#/${url}`)
  await view.prepare?.(page)
  // What the pointer is on would be highlighted.
  await page.mouse.move(0, 0)
  await delay(SETTLE_MS)
  await page.locator('.loading').first().waitFor({ state: 'detached' })
  const hasDialog = (await page.locator('dialog').count()) > 0
  for (const { name, screen, theme } of looks) {
    await page.setViewportSize(SCREENS[screen])
    await page.emulateMedia({ colorScheme: theme })
    await delay(SETTLE_MS / 4)
    const fullPage = !hasDialog && !FOR_README.test(name)
    await page.screenshot({ path: join(options.out, `${name}.png`), fullPage, animations: 'disabled' })
    console.log(name)
  }
  await page.keyboard.press('Escape')
}

mkdirSync(options.out, { recursive: true })
await using cluster = await TestCluster.start({ name: 'shots', hosts: HOSTS })
using _backups = serveBackups(cluster)
await deployStacks(cluster)
using _traffic = sendTraffic(cluster)
await delay(Number(options.wait) * 500)
await work(cluster)

const manager = cluster.host('paris-1')
const nodes = (await manager.api('GET', '/nodes')).body as Node[]
await using browser = await TestBrowser.start()
using dashboard = await LocalDashboard.start(['-H', `unix://${manager.socket}`])
const page = await browser.open(await dashboard.link(), { deviceScaleFactor: Number(options.scale) })
// The start of the browser must not show in the pictures as the nodes' load.
await delay(Number(options.wait) * 500)
for (const view of VIEWS) await takePictures(page, view, 'healthy')
const troubled = VIEWS.filter((view) => view.inTrouble && listLooks(view, 'trouble').length > 0)
if (troubled.length > 0) await causeTrouble(cluster)
for (const view of troubled) await takePictures(page, view, 'trouble')
await page.getByRole('button', { name: 'Log out', includeHidden: true }).dispatchEvent('click')
await takePictures(page, { name: 'login', url: '' }, 'healthy')
if (browser.faults.length > 0) throw new Error(`the page had errors:\n${browser.faults.join('\n')}`)
