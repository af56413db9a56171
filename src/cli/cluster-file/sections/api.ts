/** The sections `api` and `dashboard`, which are the two ways in for users. */
import type { Cli } from '../../command.ts'
import type { SectionOf } from '../schema.ts'
import { listDifferences, refuse, toDisablingStep, type ClusterPlanContext, type FileSection } from '../section.ts'

/** Returns undefined for a caller on a manager's own socket or over SSH, whom no setting can lock out. */
export async function findCallingUser(cli: Cli): Promise<string | undefined> {
  const { ID, Spec } = await cli.client().call('GET /whoami')
  return ID === '' ? undefined : Spec.Name
}

export const refuseLockout = (change: string): Error =>
  refuse(`${change} would lock you out; apply the file on a manager, or through an ssh:// context`)

async function readApi(cli: Cli): Promise<SectionOf<'api'>> {
  const { Enabled, Port, Names } = await cli.client().call('GET /api')
  return Enabled ? { enabled: true, port: Port, names: Names } : { enabled: false }
}

async function readDashboard(cli: Cli): Promise<SectionOf<'dashboard'>> {
  const { URL: address } = await cli.client().call('GET /dashboard')
  return address === '' ? { enabled: false } : { enabled: true, domain: new URL(address).hostname }
}

/** Returns whether a part is on once the file has been applied. */
export async function willBeEnabled(
  name: 'api' | 'dashboard' | 'http',
  { cli, file }: ClusterPlanContext,
): Promise<boolean> {
  const wanted = file[name]
  if (wanted !== undefined) return wanted.enabled !== false
  if (name === 'dashboard') return (await readDashboard(cli)).enabled === true
  return (await cli.client().call(name === 'api' ? 'GET /api' : 'GET /http')).Enabled
}

export const api: FileSection<'api'> = {
  read: readApi,
  async plan(wanted, { cli }) {
    const client = cli.client()
    const { Enabled, Port, Names } = await client.call('GET /api')
    const isRemote = (await findCallingUser(cli)) !== undefined
    if (wanted.enabled === false) {
      if (Enabled && isRemote) throw refuseLockout('api: disabling it')
      const consequence = 'users can no longer use their keys, and all sessions of the dashboard end'
      return Enabled ? [toDisablingStep('api', consequence, () => client.call('POST /api/disable'))] : []
    }
    const { port = Port, names = Names } = wanted
    const present = Enabled ? { enabled: true, port: Port, names: Names } : { enabled: false }
    const Fields = listDifferences(present, { enabled: true, port, names })
    if (Fields.length === 0) return []
    const lostNames = Names.filter((name) => !names.includes(name))
    const ownHost = URL.parse(client.endpoint.url)?.hostname.replaceAll(/[[\]]/g, '') ?? ''
    if (isRemote && (port !== Port || lostNames.some((name) => name.toLowerCase() === ownHost.toLowerCase())))
      throw refuseLockout('api: changing the address that you use')
    const isMoved = Enabled && (port !== Port || lostNames.length > 0)
    return [
      {
        change: { Action: 'update', Kind: 'api', Name: 'settings', Fields },
        consequences: isMoved ? ['contexts with the earlier port or name will stop working'] : [],
        run: () => client.call('POST /api/enable', { body: { Port: port, Names: names } }),
      },
    ]
  },
}

export const dashboard: FileSection<'dashboard'> = {
  read: readDashboard,
  async plan(wanted, context) {
    const { cli, file } = context
    const client = cli.client()
    const stored = await readDashboard(cli)
    // Disabling the API also disables the dashboard.
    const isClosed = file.api?.enabled === false && (await readApi(cli)).enabled === true
    const present = isClosed ? { enabled: false } : stored
    if (wanted.enabled === false) {
      const disable = (): Promise<unknown> => client.call('POST /dashboard/disable')
      return present.enabled ? [toDisablingStep('dashboard', 'all of its sessions end', disable)] : []
    }
    const Domain = wanted.domain ?? stored.domain
    if (Domain === undefined) throw refuse('dashboard.domain is required, such as cluster.example.org')
    const Fields = listDifferences(present, { enabled: true, domain: Domain })
    if (Fields.length === 0) return []
    if (!(await willBeEnabled('http', context))) throw refuse('dashboard needs the HTTP ingress; add the section http')
    return [
      {
        change: { Action: 'update', Kind: 'dashboard', Name: 'settings', Fields },
        consequences: present.enabled ? ['all of its sessions end, and passkeys work only for their domain'] : [],
        run: () => client.call('POST /dashboard/enable', { body: { Domain } }),
      },
    ]
  },
}
