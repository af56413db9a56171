/**
 * Authorises a deployer's use of a repository. Commits are deployed long after the deployer chose the settings. So its
 * permissions are checked when it changes the settings, and again for each release.
 */
import type { GitSource, PreviewSettings, StoredUser } from '../../../../proto/gen/objects.ts'
import {
  findDeployer,
  formatAuthor,
  grantsOf,
  hasRole,
  inStack,
  limitsOf,
  mayDeploy,
  refusal,
  stackAccountId,
} from '../../../shared/access/index.ts'
import type { StackGitUpdate } from '../../../shared/api-types/git.ts'
import { invalidArgument, permissionDenied } from '../../../shared/base/errors.ts'
import { parseGitAddress } from '../../../shared/syntax/git-address.ts'
import type { ReadView } from '../../store/index.ts'

/** The default limits of previews, which are also the maximum that a deployer may choose. */
export const PREVIEW_LIMITS = { limit: 10, memoryBytes: 2 ** 30 }

const LIMITS = ['memoryBytes', 'nanoCpus', 'tasks', 'imageBytes'] as const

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
 * Checks that no deployer chose the branch or the Compose files, before releases get admin permissions. Variables are
 * not checked here, because each release asks about them.
 * @throws invalid-argument `bad-repository`
 */
export function requireOnlyAdminsChoices(view: ReadView, source: GitSource): void {
  if (source.projectAuthor === undefined) return
  const flags = [formatAddressFlag(source), ...source.files.map((file) => `-c ${file}`)]
  const problem = `${formatAuthor(view, source.projectAuthor)} has chosen the branch or the Compose files`
  throw invalidArgument(
    'bad-repository',
    `${problem}. If you trust them, run "essaim stack deploy ${flags.join(' ')} --git-admin ${source.id}"`,
    { facts: { field: 'AdminRights' } },
  )
}

/**
 * Checks that the deployer's limits are no stricter than the stack's. Releases from git run with the stack's limits, so
 * the deployer could otherwise escape its own limits through a repository.
 * @throws permission-denied `not-granted`
 */
export function checkStackLimits(view: ReadView, user: StoredUser, stack: string): void {
  const account = findDeployer(view, stackAccountId(stack))
  if (account === undefined) return
  const own = inStack(view, user, stack)
  const hasLowerLimit = LIMITS.some((key) => limitsOf(own)[key] < limitsOf(account)[key])
  const hasFewerNodes = own.spec?.workersOnly === true && account.spec?.workersOnly !== true
  if (!hasLowerLimit && !hasFewerNodes) return
  const advice = `an admin can connect it, or give the stack the user's limits with "essaim stack grant ${stack}"`
  throw refusal(user, 'URL', 'deploy from a repository to a stack whose limits are higher than its own', { advice })
}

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
  if (next.domain !== kept?.domain) authorizeDomain(view, user, stack, next.domain)
  // Each preview gets the stack's full limits, so more previews would multiply the deployer's resources.
  const { memoryBytes = 0, nanoCpus = 0, tasks = 0 } = inStack(view, user, stack).spec ?? {}
  const hasLimits = memoryBytes > 0 || nanoCpus > 0 || tasks > 0
  if (next.limit > Math.max(hasLimits ? 0 : PREVIEW_LIMITS.limit, kept?.limit ?? 0))
    throw refusal(user, 'Previews.Limit', `have ${next.limit} previews`)
  if (next.memoryBytes > Math.max(PREVIEW_LIMITS.memoryBytes, kept?.memoryBytes ?? 0))
    throw refusal(user, 'Previews.MemoryBytes', 'give previews more memory')
  if (kept === undefined) checkStackLimits(view, user, stack)
}

function authorizeDomain(view: ReadView, user: StoredUser, stack: string, domain: string): void {
  const covers = (granted: string): boolean => granted.startsWith('*.') && domain.endsWith(granted.slice(1))
  if (!grantsOf(inStack(view, user, stack), 'Domains').some(covers))
    throw refusal(user, 'Previews.Domain', `use the domain ${domain}`, ['Domains', `'${domain}'`])
}

/**
 * Checks that the deployers who chose the settings still have the necessary permissions.
 * @param stack the stack that follows the repository, or one of its previews
 * @throws permission-denied `not-granted`
 */
export function authorizeRelease(view: ReadView, { id, deployerId, previews }: GitSource, stack: string): void {
  const connector = requireAuthor(view, deployerId, id, {
    deed: 'connected the repository',
    command: 'stack deploy --git',
  })
  if (connector !== undefined) checkStackLimits(view, connector, id)
  if (stack === id || previews?.author === undefined) return
  const author = requireAuthor(view, previews.author, id, {
    deed: 'set up the previews',
    command: 'stack update --preview-domain',
  })
  if (author === undefined) return
  checkStackLimits(view, author, id)
  authorizeDomain(view, author, id, previews.domain)
}

/** Returns the author of a setting, or undefined for an admin. Throws if the author may no longer deploy. */
function requireAuthor(
  view: ReadView,
  author: string,
  stack: string,
  { deed, command }: { readonly deed: string; readonly command: string },
): StoredUser | undefined {
  if (author === '') return undefined
  const user = findDeployer(view, author)
  if (user !== undefined && hasRole(user, 'admin')) return undefined
  if (user !== undefined && mayDeploy(user, stack)) return user
  throw permissionDenied(
    'not-granted',
    `the user who has ${deed} may no longer deploy ${stack}; an admin can confirm the address with "essaim ${command}"`,
  )
}
