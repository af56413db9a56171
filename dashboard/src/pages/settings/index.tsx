/** The Settings page, for cluster-wide settings. Each role sees only the tabs that it may use. */
import type { ComponentType } from 'preact'
import type { UserRole } from '../../../../src/shared/api-types/users.ts'
import { useParam } from '../../app/router.ts'
import { hasRole, useUser } from '../../data/user.ts'
import { Empty, Page, Tabs } from '../../ui/index.ts'
import { Alerts } from './alerts.tsx'
import { Backups } from './backups.tsx'
import { AddNode } from './nodes.tsx'
import { Images, Networks, SecretsAndConfigs } from './objects.tsx'
import { Users } from './users.tsx'

const VIEWS: readonly (readonly [tab: string, title: string, role: UserRole, view: ComponentType])[] = [
  ['', 'Users', 'viewer', Users],
  ['alerts', 'Alerts', 'admin', Alerts],
  ['backups', 'Backups', 'admin', Backups],
  ['nodes', 'Add a node', 'admin', AddNode],
  ['networks', 'Networks', 'viewer', Networks],
  ['images', 'Images', 'deployer', Images],
  ['secrets', 'Secrets and configs', 'deployer', SecretsAndConfigs],
]

export function SettingsPage() {
  const user = useUser()
  const [tab] = useParam('tab')
  const allowed = VIEWS.filter(([, , role]) => hasRole(user, role))
  const View = allowed.find(([name]) => name === tab)?.[3] ?? Refused
  return (
    <Page title="Settings">
      <Tabs tabs={Object.fromEntries(allowed.map(([name, title]) => [name, title]))} />
      {user && <View />}
    </Page>
  )
}

function Refused() {
  return <Empty title="These settings are not available to you">Choose another tab, or ask an admin.</Empty>
}
