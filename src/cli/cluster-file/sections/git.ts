/** The key `git` of a stack: the repository that it follows, as in `stack deploy --git`. */
import type { GitPlan, GitSettings, StackGitUpdate } from '../../../shared/api-types/git.ts'
import { ageNs, formatDuration, formatExactSize, sizeBytes } from '../../../shared/base/units.ts'
import { toLines } from '../../output/releases.ts'
import type { EntryOf } from '../schema.ts'
import { createRenaming, describeCredential, inPlace, listDifferences, listPruned, refuse } from '../section.ts'
import type { ClusterPlanContext, SettingStep } from '../section.ts'

export type GitEntry = NonNullable<EntryOf<'stacks'>['git']>

const FIELDS = createRenaming({
  files: 'Files',
  admin: 'AdminRights',
  ca_cert: 'CA',
  host_key: 'HostKey',
  web_url: 'WebURL',
})
const PREVIEW_FIELDS = createRenaming({ pattern: 'Pattern', domain: 'Domain', limit: 'Limit', data_from: 'DataFrom' })

/** A change of these keys deploys the newest commit. */
const DEPLOYING_KEYS = ['url', 'branch', 'files', 'admin']

export function toGitEntry(settings: GitSettings & Partial<GitPlan>): GitEntry {
  const { URL, Branch, HasToken, Registries, Previews, ChangesToken, ChangedRegistries = [] } = settings
  const logins = Registries.map((domain) => [domain, describeCredential(true, ChangedRegistries.includes(domain))])
  return {
    url: URL,
    branch: Branch || undefined,
    ...FIELDS.toKeys(settings),
    // An empty key would unpin the one that the cluster is about to learn.
    host_key: settings.HostKey || undefined,
    token: describeCredential(HasToken, ChangesToken),
    registries: Object.fromEntries(logins) as GitEntry['registries'],
    previews: Previews && {
      ...PREVIEW_FIELDS.toKeys(Previews),
      sleep: formatDuration(Previews.SleepMs * 1e6),
      expire: formatDuration(Previews.ExpireMs * 1e6),
      memory: formatExactSize(Previews.MemoryBytes),
    },
  }
}

/** Converts `USER:PASSWORD` to a value of the header X-Registry-Auth. */
function toRegistryAuth(serveraddress: string, login: string): string {
  const [, username, password] = /^([^:]+):(.+)$/s.exec(login) ?? []
  if (username === undefined) throw refuse(`the login to ${serveraddress} must have the form USER:PASSWORD`)
  return Buffer.from(JSON.stringify({ username, password, serveraddress })).toString('base64url')
}

function toPreviewUpdate(previews: NonNullable<GitEntry['previews']>): NonNullable<StackGitUpdate['Previews']> {
  const { sleep, expire, memory } = previews
  const toMs = (duration: string): number => Math.round((ageNs(duration) ?? 0) / 1e6)
  return {
    ...PREVIEW_FIELDS.toFields(previews),
    ...(sleep !== undefined && { SleepMs: toMs(sleep) }),
    ...(expire !== undefined && { ExpireMs: toMs(expire) }),
    ...(memory !== undefined && { MemoryBytes: sizeBytes(memory) }),
  }
}

function toUpdate(
  place: string,
  wanted: GitEntry,
  present: GitEntry | undefined,
  context: ClusterPlanContext,
): StackGitUpdate {
  const { url, token, registries = {}, previews } = wanted
  if (url === undefined || url.includes('#')) throw refuse(`${place} needs a url, and its branch under the key branch`)
  const branch = wanted.branch ?? (url === present?.url ? present.branch : undefined)
  const oldLogins = listPruned(present?.registries ?? {}, registries, `${place}.registries`, context)
  const dropsPreviews = present?.previews !== undefined && listPruned({ previews }, wanted, place, context).length > 0
  const logins = Object.entries(registries).map(([domain, login]) => [domain, toRegistryAuth(domain, login)] as const)
  return {
    URL: branch ? `${url}#${branch}` : url,
    ...FIELDS.toFields(wanted),
    ...(token !== undefined && { Token: token }),
    RegistryAuth: Object.fromEntries([...oldLogins.map((domain) => [domain, ''] as const), ...logins]),
    ...(previews && { Previews: toPreviewUpdate(previews) }),
    ...(dropsPreviews && { Previews: { Pattern: '' } }),
  }
}

export async function planGit(
  stack: string,
  wanted: GitEntry | undefined,
  present: GitEntry | undefined,
  context: ClusterPlanContext,
): Promise<readonly SettingStep[]> {
  const { cli } = context
  const client = cli.client()
  const params = { name: stack }
  const place = `stacks.${stack}.git`
  const subject = { Kind: 'repository of', Name: stack }
  if (wanted === undefined) {
    if (present === undefined || listPruned({ git: present }, {}, `stacks.${stack}`, context).length === 0) return []
    const consequences = present.previews ? ['its previews are removed, with their data'] : []
    const run = (): Promise<unknown> => client.call('DELETE /stacks/{name}/git', { params })
    return [{ change: { Action: 'remove', ...subject }, consequences, run }]
  }
  const body = toUpdate(place, wanted, present, context)
  const next = toGitEntry(await inPlace(place, client.call('POST /stacks/{name}/git/plan', { params, body })))
  const Fields = listDifferences(present, next)
  if (Fields.length === 0) return []
  const deploys = Fields.some(({ Field }) => DEPLOYING_KEYS.includes(Field))
  const losesPreviews = present?.previews !== undefined && present.previews.pattern !== next.previews?.pattern
  const consequences = [
    ...(deploys ? [`the newest commit is deployed; "essaim stack git ${stack}" will show the result`] : []),
    ...(next.admin === true && present?.admin !== true ? ['whoever can push becomes root on the cluster'] : []),
    ...(losesPreviews ? ['previews whose branch no longer matches are removed, with their data'] : []),
  ]
  const run = async (): Promise<void> => {
    const { DeployKey } = await client.call('POST /stacks/{name}/git', { params, body })
    if (DeployKey !== undefined && next.url !== present?.url)
      cli.stdout.write(toLines([`Add this deploy key to ${next.url ?? ''}:`, `    ${DeployKey}`]))
  }
  return [{ change: { Action: present ? 'update' : 'create', ...subject, Fields }, consequences, run }]
}
