/**
 * What a deployer may do with a repository. Its commits are deployed long after it has chosen the settings, so its rights
 * are checked twice: when it changes them, and for each release.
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

/** The defaults, and the most that a deployer may choose. */
export const PREVIEW_LIMITS = { limit: 10, memoryBytes: 2 ** 30 }

const LIMITS = ['memoryBytes', 'nanoCpus', 'tasks', 'imageBytes'] as const

/**
 * Keeps a deployer from a repository that gets what the deployer cannot reach. It may only deploy the same commit again,
 * and replace the webhook. Even an answer to a question could give it more.
 *
 * @throws permission-denied `not-granted`
 */
export function judgeUpdate(user: StoredUser, current: GitSource, update: StackGitUpdate): void {
  const asksForMore = update.AdminRights === true || Boolean(update.Previews?.DataFrom)
  const hasMore = current.adminRights || Boolean(current.previews?.dataFrom)
  const changesSettings = Object.keys(update).some((key) => key !== 'Redeploy' && key !== 'RotateWebhook')
  if (asksForMore || (hasMore && changesSettings))
    throw refusal(user, '', "change a repository whose releases get an admin's rights, or whose previews get data")
}

/**
 * A deployer may have replaced an address by that of its own server. So another user who gives the repository credentials or
 * rights, or takes it over, has to name all that the deployer has chosen.
 *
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
 * Checks that no deployer has chosen the project, before the releases get an admin's rights. Each release asks about the variables.
 *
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
 * Releases from git have the limits of the stack. A deployer with lower ones must not escape them through a repository.
 *
 * @throws permission-denied `not-granted`
 */
export function judgeLimits(view: ReadView, user: StoredUser, stack: string): void {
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
 * Checks a deployer's settings for previews. It may keep what an admin has chosen.
 *
 * @param kept the settings so far; undefined if the stack has no previews
 * @throws permission-denied `not-granted`
 */
export function judgePreviews(
  view: ReadView,
  user: StoredUser,
  stack: string,
  { kept, next }: { readonly kept: PreviewSettings | undefined; readonly next: PreviewSettings },
): void {
  if (next.domain !== kept?.domain) judgeDomain(view, user, stack, next.domain)
  // Each preview has the limits of the stack again, so previews would multiply them.
  const { memoryBytes = 0, nanoCpus = 0, tasks = 0 } = inStack(view, user, stack).spec ?? {}
  const hasLimits = memoryBytes > 0 || nanoCpus > 0 || tasks > 0
  if (next.limit > Math.max(hasLimits ? 0 : PREVIEW_LIMITS.limit, kept?.limit ?? 0))
    throw refusal(user, 'Previews.Limit', `have ${next.limit} previews`)
  if (next.memoryBytes > Math.max(PREVIEW_LIMITS.memoryBytes, kept?.memoryBytes ?? 0))
    throw refusal(user, 'Previews.MemoryBytes', 'give previews more memory')
  if (kept === undefined) judgeLimits(view, user, stack)
}

function judgeDomain(view: ReadView, user: StoredUser, stack: string, domain: string): void {
  const covers = (granted: string): boolean => granted.startsWith('*.') && domain.endsWith(granted.slice(1))
  if (!grantsOf(inStack(view, user, stack), 'Domains').some(covers))
    throw refusal(user, 'Previews.Domain', `use the domain ${domain}`, ['Domains', `'${domain}'`])
}

/**
 * Checks that the deployers who have chosen the settings still have the rights for them.
 *
 * @param stack the source's own, or one of its previews
 * @throws permission-denied `not-granted`
 */
export function judgeRelease(view: ReadView, { id, deployerId, previews }: GitSource, stack: string): void {
  const connector = requireAuthor(view, deployerId, id, {
    deed: 'connected the repository',
    command: 'stack deploy --git',
  })
  if (connector !== undefined) judgeLimits(view, connector, id)
  if (stack === id || previews?.author === undefined) return
  const author = requireAuthor(view, previews.author, id, {
    deed: 'set up the previews',
    command: 'stack update --preview-domain',
  })
  if (author === undefined) return
  judgeLimits(view, author, id)
  judgeDomain(view, author, id, previews.domain)
}

/** Returns undefined for an admin. */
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
