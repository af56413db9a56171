/** Applies a user's change to the settings of a repository. */
import { X509Certificate } from 'node:crypto'
import { GitSource, PreviewSettings, type StoredUser } from '../../../../proto/gen/objects.ts'
import type { StackGitUpdate } from '../../../shared/api-types/git.ts'
import { invalidArgument, unlessMalformed } from '../../../shared/base/errors.ts'
import { Glob } from '../../../shared/base/glob.ts'
import { newClusterObjectId } from '../../../shared/base/ids.ts'
import type { Random } from '../../../shared/base/random.ts'
import { parseGitAddress, TAG_PREFIX } from '../../../shared/syntax/git-address.ts'
import type { ReadView } from '../../store/index.ts'
import { createDeployKey } from './deploy-key.ts'
import { authorizePreviews, authorizeUpdate, PREVIEW_LIMITS, requireKnownAddresses } from './permissions.ts'

export interface SettingsContext {
  readonly view: ReadView
  readonly random: Random
  /** Undefined for an admin. */
  readonly user: StoredUser | undefined
}

const DAY_MS = 24 * 3_600_000
const DEFAULT_PREVIEWS = PreviewSettings.fromPartial({
  ...PREVIEW_LIMITS,
  sleepMs: 900_000,
  expireMs: 7 * DAY_MS,
})
const MIN_MEMORY_BYTES = 16 << 20
const MAX_PREVIEWS = 50
/** Kept short, because every write of the source matches all branches against the pattern, inside a transaction. */
const MAX_PATTERN_LENGTH = 64
/** A preview's name starts with its stack's name, and must leave room for the names of its services. */
const MAX_STACK_LENGTH = 24
const HOST_KEY = /^(?:\S+ )??((?:ssh|ecdsa)-[\w@.-]+ [A-Za-z\d+/=]{40,2000})(?: .*)?$/
/** Matches a path that is empty, absolute or like an option, leaves the repository, or has a control character. */
const UNSAFE_PATH = /^$|^[/-]|(^|\/)\.\.(\/|$)|\p{C}/u
const WILDCARD_DOMAIN = /^\*(\.[a-z\d][a-z\d-]{0,62}){1,8}$/
/** Leaves room for the labels of a branch and a service, within the 253 characters of a host name. */
const MAX_DOMAIN_LENGTH = 180

const bad = (field: string, problem: string): Error => invalidArgument('bad-repository', problem, { facts: { field } })

/** Extracts the key from a line of `ssh-keyscan`, `known_hosts` or a `.pub` file. Returns undefined if it has none. */
export const parseHostKey = (line: string): string | undefined => HOST_KEY.exec(line.trim())?.[1]

/**
 * Returns the source with the new settings. Its branches are unchanged.
 * @throws invalid-argument `bad-repository`, `bad-pattern`; permission-denied `not-granted`
 */
export function applySettings(context: SettingsContext, current: GitSource, update: StackGitUpdate): GitSource {
  const { user, random } = context
  if (user !== undefined) authorizeUpdate(user, current, update)
  requireKnownAddresses(user, current, update)
  const source = withCredentials(withAddresses(context, current, update), update)
  const files = update.Files ?? current.files
  if (files.some((path) => UNSAFE_PATH.test(path)))
    throw bad('Files', 'name each Compose file by its path in the repository, such as deploy/compose.yaml')
  const needsWebhook = update.RotateWebhook === true || source.webhookId === ''
  return {
    ...source,
    ...(needsWebhook && { webhookId: newClusterObjectId(random), webhookToken: newClusterObjectId(random) }),
    files,
    adminRights: update.AdminRights ?? source.adminRights,
    previews: update.Previews ? toPreviews(context, source, update.Previews) : source.previews,
  }
}

/** Applies the update's token, host key and registry logins. An empty value removes a credential. */
function withCredentials(source: GitSource, update: StackGitUpdate): GitSource {
  const { Token: token = source.token, HostKey: keyLine = source.hostKey } = update
  const hostKey = keyLine === '' ? '' : parseHostKey(keyLine)
  if (hostKey === undefined) throw bad('HostKey', 'a host key is one line of ssh-keyscan, such as "ssh-ed25519 AAAA…"')
  if (!/^[!-~]{0,2000}$/.test(token))
    throw bad('Token', 'a token is one line of ASCII without spaces, either TOKEN or USER:TOKEN')
  const logins = Object.entries({ ...source.registryAuth, ...update.RegistryAuth }).filter(([, login]) => login !== '')
  return { ...source, token, hostKey, registryAuth: Object.fromEntries(logins) }
}

/**
 * Applies the update's URL, web URL and CA. Credentials and permissions are given for one repository, so a new URL
 * drops them all. A new web URL or CA drops the token.
 */
function withAddresses({ user }: SettingsContext, current: GitSource, update: StackGitUpdate): GitSource {
  if (update.URL === undefined && current.url === '')
    throw bad('URL', `stack ${current.id} follows no repository; run "essaim stack deploy --git URL ${current.id}"`)
  const { url, branch: named, isSsh } = parseGitAddress(update.URL ?? `${current.url}#${current.branch}`)
  // A name that has resolved to a tag keeps that meaning, even if somebody pushes a branch with the same name.
  const branch = url === current.url && current.branch === TAG_PREFIX + named ? current.branch : named
  const source = url === current.url ? current : toOtherRepository(current, url, isSsh)
  const { WebURL: webUrl = source.webUrl, CA: caPem = source.caPem } = update
  if (webUrl !== '' && (!webUrl.startsWith('https:') || parseGitAddress(webUrl).branch !== ''))
    throw bad('WebURL', "the repository's page has the form https://HOST/PATH")
  if (caPem !== '' && !isCertificate(caPem)) throw bad('CA', 'the CA must be certificates in PEM format')
  const hasSameServers = url === current.url && webUrl === current.webUrl && caPem === current.caPem
  if (hasSameServers) {
    // An admin who names the address again takes it over from a deployer.
    const isAdopted = user === undefined && update.URL !== undefined
    return { ...current, branch, deployerId: isAdopted ? '' : current.deployerId }
  }
  return { ...source, branch, webUrl, caPem, token: '', deployerId: user?.id ?? '' }
}

/**
 * Resets the source for a different repository. The fields to keep are listed explicitly, so that any credential or
 * permission added in future is dropped by default.
 */
function toOtherRepository(current: GitSource, url: string, isSsh: boolean): GitSource {
  const { id, meta, revision, pollRequests, webhookId, webhookToken, branches, files, previews } = current
  return {
    ...GitSource.create({ id, url, revision, pollRequests, webhookId, webhookToken, files }),
    ...(isSsh && createDeployKey(`essaim-${id}`)),
    meta,
    branches,
    previews: previews && { ...previews, dataFrom: '' },
  }
}

function isCertificate(pem: string): boolean {
  return unlessMalformed(() => new X509Certificate(pem).raw.length > 0) ?? false
}

/** Merges and checks the preview settings. Returns undefined if the update turns previews off. */
function toPreviews(
  { view, user }: SettingsContext,
  { id, previews }: GitSource,
  sent: NonNullable<StackGitUpdate['Previews']>,
): PreviewSettings | undefined {
  if (sent.Pattern === '') return undefined
  const current = previews ?? DEFAULT_PREVIEWS
  const next = {
    pattern: sent.Pattern ?? current.pattern,
    domain: sent.Domain?.toLowerCase() ?? current.domain,
    limit: sent.Limit ?? current.limit,
    sleepMs: sent.SleepMs ?? current.sleepMs,
    expireMs: sent.ExpireMs ?? current.expireMs,
    dataFrom: sent.DataFrom ?? current.dataFrom,
    memoryBytes: sent.MemoryBytes ?? current.memoryBytes,
    deployerId: current.deployerId,
  }
  validatePreviews(id, next)
  // An admin who names the domain takes the previews over from a deployer.
  if (user === undefined) return sent.Domain === undefined ? next : { ...next, deployerId: undefined }
  authorizePreviews(view, user, id, { kept: previews, next })
  return next.domain !== current.domain ? { ...next, deployerId: user.id } : next
}

function validatePreviews(stack: string, previews: PreviewSettings): void {
  const { pattern, domain, limit, sleepMs, expireMs, dataFrom, memoryBytes } = previews
  if (pattern === '' || !WILDCARD_DOMAIN.test(domain) || domain.length > MAX_DOMAIN_LENGTH)
    throw bad(
      'Previews',
      "previews need branches and a domain: --previews 'preview/*' --preview-domain '*.example.org'",
    )
  if (pattern.length > MAX_PATTERN_LENGTH)
    throw bad('Previews.Pattern', `the pattern of previews may have ${MAX_PATTERN_LENGTH} characters`)
  // The constructor throws if the pattern is invalid.
  new Glob(pattern)
  if (stack.length > MAX_STACK_LENGTH)
    throw bad('Previews', `a stack with previews needs a name of at most ${MAX_STACK_LENGTH} characters`)
  if (limit < 1 || limit > MAX_PREVIEWS) throw bad('Previews.Limit', `a stack can have 1 to ${MAX_PREVIEWS} previews`)
  if ([sleepMs, expireMs].some((ms) => ms < 1_000 || ms > 365 * DAY_MS))
    throw bad('Previews', 'a preview sleeps or expires after 1 s to 365 days')
  if (memoryBytes < MIN_MEMORY_BYTES) throw bad('Previews.MemoryBytes', 'the tasks of previews need at least 16M')
  if (!/^([a-zA-Z\d][\w-]*)?$/.test(dataFrom)) throw bad('Previews.DataFrom', 'DataFrom must be the name of a stack')
}
