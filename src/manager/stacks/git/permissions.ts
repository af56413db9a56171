/**
 * Authorises a deployer's use of a repository. Commits are deployed long after the deployer chose the settings. So the
 * permissions are checked when it changes the settings, and again for each release.
 */
import type { GitSource, PreviewSettings, StoredUser } from '../../../../proto/gen/objects.ts'
import { findAccount, findDeployer, grantsOf, hasRole, mayDeploy, refusal } from '../../../shared/access/index.ts'
import type { StackGitUpdate } from '../../../shared/api-types/git.ts'
import { invalidArgument, permissionDenied } from '../../../shared/base/errors.ts'
import { parseGitAddress } from '../../../shared/syntax/git-address.ts'
import type { ReadView } from '../../store/index.ts'

/** The default limits of previews, which are also the maximum that a deployer may choose. */
export const PREVIEW_LIMITS = { limit: 10, memoryBytes: 2 ** 30 }

/**
 * Prevents a deployer from configuring a repository whose releases get admin permissions, or whose previews get data.
 * The deployer may only redeploy the same commit and rotate the webhook. Even confirming a risk could escalate its
 * privileges.
 * @throws permission-denied `not-granted`
 */
export function authorizeUpdate(user: StoredUser, current: GitSource, update: StackGitUpdate): void {
  const asksForMore = update.AdminRights === true || Boolean(update.Previews?.DataFrom)
  const hasMore = current.adminRights || Boolean(current.previews?.dataFrom)
  const changesSettings = Object.keys(update).some((key) => key !== 'Redeploy' && key !== 'RotateWebhook')
  if (asksForMore || (hasMore && changesSettings))
    throw refusal(user, '', "change a repository whose releases get an admin's permissions, or whose previews get data")
}

/**
 * Requires the user to restate the addresses and the CA that another deployer has set. That deployer may have pointed
 * the repository at its own server. The check applies when the user adds credentials or permissions, or takes the
 * repository over.
 * @param user undefined for an admin
 * @throws invalid-argument `bad-repository`
 */
export function requireKnownAddresses(user: StoredUser | undefined, current: GitSource, update: StackGitUpdate): void {
  const { URL: address, WebURL, CA, Token, RegistryAuth, AdminRights, Previews } = update
  if (current.deployerId === '' || current.deployerId === user?.id) return
  if (address !== undefined && parseGitAddress(address).url !== current.url) return
  const gives = [Token, RegistryAuth, AdminRights, Previews?.DataFrom].some(Boolean)
  const takesOver = WebURL !== undefined || CA !== undefined || (user === undefined && address !== undefined)
  if (!gives && !takesOver) return
  const missing: string[] = []
  if (address === undefined) missing.push(formatAddressFlag(current))
  if (WebURL === undefined && current.webUrl !== '') missing.push(`--git-web-url ${current.webUrl}`)
  if (CA === undefined && current.caPem !== '') missing.push('--git-ca FILE')
  if (missing.length === 0) return
  const advice = `If you trust them, add ${missing.join(' ')}. Otherwise give these flags other values, or ''`
  throw invalidArgument('bad-repository', `another user has chosen the servers of this repository. ${advice}`, {
    facts: { field: 'URL' },
  })
}

const formatAddressFlag = ({ url, branch }: GitSource): string =>
  branch === '' ? `--git ${url}` : `--git ${url}#${branch}`

/**
 * Authorises a deployer's preview settings. The deployer may keep the values that an admin has set.
 * @param kept the current settings; undefined if the stack has no previews
 * @throws permission-denied `not-granted`
 */
export function authorizePreviews(
  view: ReadView,
  user: StoredUser,
  stack: string,
  { kept, next }: { readonly kept: PreviewSettings | undefined; readonly next: PreviewSettings },
): void {
  if (next.domain !== kept?.domain) authorizeDomain(view, stack, next.domain)
  // Each preview gets the stack's full limits, so more previews would multiply its resources.
  const { memoryBytes = 0, nanoCpus = 0, tasks = 0 } = findAccount(view, stack).spec ?? {}
  const hasLimits = memoryBytes > 0 || nanoCpus > 0 || tasks > 0
  if (next.limit > Math.max(hasLimits ? 0 : PREVIEW_LIMITS.limit, kept?.limit ?? 0))
    throw refusal(user, 'Previews.Limit', `have ${next.limit} previews`)
  if (next.memoryBytes > Math.max(PREVIEW_LIMITS.memoryBytes, kept?.memoryBytes ?? 0))
    throw refusal(user, 'Previews.MemoryBytes', 'give previews more memory')
}

function authorizeDomain(view: ReadView, stack: string, domain: string): void {
  const account = findAccount(view, stack)
  const covers = (granted: string): boolean => granted.startsWith('*.') && domain.endsWith(granted.slice(1))
  if (!grantsOf(account, 'Domains').some(covers))
    throw refusal(account, 'Previews.Domain', `use the domain ${domain}`, ['Domains', domain])
}

/**
 * Checks that the deployer who connected the repository still has the stack, and that the stack still has the domain
 * that a deployer chose for its previews.
 * @param stack the stack that follows the repository, or one of its previews
 * @throws permission-denied `not-granted`
 */
export function authorizeRelease(view: ReadView, { id, deployerId, previews }: GitSource, stack: string): void {
  const user = findDeployer(view, deployerId)
  if (deployerId !== '' && !(user && (hasRole(user, 'admin') || mayDeploy(user, id))))
    throw permissionDenied(
      'not-granted',
      `the user who has connected the repository may no longer deploy ${id}; an admin can confirm the address with "essaim stack deploy --git"`,
    )
  if (stack !== id && previews?.deployerId !== undefined) authorizeDomain(view, id, previews.domain)
}
