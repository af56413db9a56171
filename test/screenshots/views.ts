/** The views of which `npm run screenshots` takes pictures. */
import { readFileSync } from 'node:fs'
import type { Page } from 'playwright-core'

export interface View {
  readonly name: string
  /** The part of the URL after `#/`. `{NAME}` becomes the id of that node. */
  readonly url: string
  /** Also takes pictures while the cluster is in trouble. */
  readonly inTrouble?: boolean
  /** Does something on the page before the picture. */
  readonly prepare?: (page: Page) => Promise<unknown>
}

const SHOP = readFileSync(`${import.meta.dirname}/stacks/shop.yml`, 'utf8')
const enterFile = (page: Page, text: string) =>
  page.getByRole('textbox', { name: 'Compose file', exact: true }).fill(text)

export const VIEWS: readonly View[] = [
  { name: 'overview', url: '', inTrouble: true },
  {
    name: 'search',
    url: '',
    async prepare(page) {
      await page.keyboard.press('Control+k')
      await page.getByRole('combobox', { name: 'Search' }).fill('shop_w')
    },
  },
  { name: 'services', url: 'services', inTrouble: true },
  { name: 'service', url: 'services/shop_web' },
  { name: 'service-orders', url: 'services/shop_orders', inTrouble: true },
  { name: 'service-logs', url: 'services/shop_orders?tab=logs', inTrouble: true },
  { name: 'service-scale', url: 'services/shop_web?action=scale' },
  { name: 'service-versions', url: 'services/shop_web?tab=versions' },
  { name: 'service-settings', url: 'services/shop_web?tab=settings' },
  { name: 'service-limits', url: 'services/shop_web?action=resources' },
  { name: 'service-rollback', url: 'services/shop_web?action=rollback' },
  {
    name: 'service-shell',
    url: 'services/shop_web?action=shell',
    async prepare(page) {
      await page.locator('.xterm').getByText('#').first().waitFor()
      await page.keyboard.type('ps\n')
    },
  },
  { name: 'stacks', url: 'stacks' },
  { name: 'stack', url: 'stacks/shop', inTrouble: true },
  { name: 'stack-releases', url: 'stacks/shop?tab=releases' },
  {
    name: 'stack-deploy',
    url: 'stacks/shop?tab=deploy',
    prepare: (page) => enterFile(page, SHOP.replace('replicas: 6', 'replikas: 6')),
  },
  {
    name: 'stack-review',
    url: 'stacks/shop?tab=deploy',
    async prepare(page) {
      await enterFile(page, SHOP.replace('replicas: 4', 'replicas: 5').replace('1.8.2', '1.9.0').replace('512M', '1G'))
      await page.getByRole('button', { name: 'Show what would change' }).click()
    },
  },
  { name: 'nodes', url: 'nodes', inTrouble: true },
  { name: 'node', url: 'nodes/{paris-1}' },
  { name: 'node-lyon', url: 'nodes/{lyon-1}', inTrouble: true },
  { name: 'node-drain', url: 'nodes/{paris-2}?action=drain' },
  { name: 'node-failure', url: 'nodes/{paris-1}?tab=failure' },
  { name: 'volumes', url: 'volumes', inTrouble: true },
  { name: 'volume', url: 'volumes/blog_uploads' },
  { name: 'volume-move', url: 'volumes/blog_uploads?action=move' },
  { name: 'volume-restore', url: 'volumes/shop_db?action=restore' },
  { name: 'routes', url: 'routes' },
  { name: 'routes-trace', url: 'routes?url=shop.example.org' },
  { name: 'logs', url: 'logs' },
  { name: 'history', url: 'history', inTrouble: true },
  { name: 'history-audit', url: 'history?tab=audit' },
  { name: 'settings-user', url: 'settings?action=add' },
  { name: 'settings-networks', url: 'settings?tab=networks' },
  { name: 'settings-images', url: 'settings?tab=images' },
  { name: 'settings', url: 'settings' },
  { name: 'settings-alerts', url: 'settings?tab=alerts' },
  { name: 'settings-backups', url: 'settings?tab=backups' },
  { name: 'settings-secrets', url: 'settings?tab=secrets' },
  { name: 'settings-nodes', url: 'settings?tab=nodes' },
]
