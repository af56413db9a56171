/** The pages, in the order of the navigation. The code of a page is loaded when it is first shown. */
import type { ComponentType } from 'preact'
import { Overview } from '../pages/overview/index.tsx'
import type { IconName } from '../ui/index.ts'
import type { PageProps } from './router.ts'

export interface PageEntry {
  /** The first part of the URL. */
  readonly page: string
  readonly title: string
  readonly icon: IconName
  readonly load: () => Promise<ComponentType<PageProps>>
}

type Load = PageEntry['load']
const entry = (title: string, icon: IconName, load: Load): PageEntry => ({ page: icon, title, icon, load })

export const PAGES: readonly PageEntry[] = [
  { page: '', title: 'Overview', icon: 'overview', load: async () => Overview },
  entry('Services', 'services', async () => (await import('../pages/services/index.tsx')).ServicesPage),
  entry('Stacks', 'stacks', async () => (await import('../pages/stacks/index.tsx')).StacksPage),
  entry('Nodes', 'nodes', async () => (await import('../pages/nodes/index.tsx')).NodesPage),
  entry('Volumes', 'volumes', async () => (await import('../pages/volumes/index.tsx')).VolumesPage),
  entry('Routes', 'routes', async () => (await import('../pages/routes/index.tsx')).RoutesPage),
  entry('Logs', 'logs', async () => (await import('../pages/logs/index.tsx')).LogsPage),
  entry('History', 'history', async () => (await import('../pages/history/index.tsx')).HistoryPage),
  entry('Settings', 'settings', async () => (await import('../pages/settings/index.tsx')).SettingsPage),
]
