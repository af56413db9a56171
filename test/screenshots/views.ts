/** The views of which `npm run screenshots` takes pictures. */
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
  { name: 'services', url: 'services' },
  { name: 'service', url: 'services/shop_web' },
  { name: 'service-orders', url: 'services/shop_orders', inTrouble: true },
  { name: 'service-logs', url: 'services/shop_orders?tab=logs', inTrouble: true },
  { name: 'service-scale', url: 'services/shop_web?action=scale' },
  { name: 'stacks', url: 'stacks' },
  { name: 'stack', url: 'stacks/shop', inTrouble: true },
  { name: 'stack-deploy', url: 'stacks/shop?tab=deploy' },
  { name: 'nodes', url: 'nodes', inTrouble: true },
  { name: 'node', url: 'nodes/{paris-1}' },
  { name: 'node-drain', url: 'nodes/{paris-2}?action=drain' },
  { name: 'node-failure', url: 'nodes/{paris-1}?tab=failure' },
  { name: 'volumes', url: 'volumes', inTrouble: true },
  { name: 'volume', url: 'volumes/blog_uploads' },
  { name: 'volume-restore', url: 'volumes/shop_db?action=restore' },
  { name: 'routes', url: 'routes' },
  { name: 'routes-trace', url: 'routes?url=shop.example.org' },
  { name: 'logs', url: 'logs' },
  { name: 'history', url: 'history', inTrouble: true },
  { name: 'settings', url: 'settings' },
  { name: 'settings-alerts', url: 'settings?tab=alerts' },
  { name: 'settings-backups', url: 'settings?tab=backups' },
  { name: 'settings-secrets', url: 'settings?tab=secrets' },
  { name: 'settings-nodes', url: 'settings?tab=nodes' },
]
