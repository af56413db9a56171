/** Applies a user's change to the settings of a repository. */
import { X509Certificate } from 'node:crypto'
import { GitSource, PreviewSettings, type StoredUser } from '../../../../proto/gen/objects.ts'
import { findDeployer, grantsOf, inStack, limitsOf, refusal, stackAccountId } from '../../../shared/access/index.ts'
import type { StackGitUpdate } from '../../../shared/api-types/git.ts'
import { invalidArgument } from '../../../shared/base/errors.ts'
import { Glob } from '../../../shared/base/glob.ts'
import { newClusterObjectId } from '../../../shared/base/ids.ts'
import type { Random } from '../../../shared/base/random.ts'
import { parseGitAddress } from '../../../shared/syntax/git-address.ts'
import type { ReadView } from '../../store/index.ts'
import { createDeployKey } from './deploy-key.ts'

export interface SettingsContext {
  readonly view: ReadView
  readonly random: Random
  /** Undefined for an admin. */
  readonly user: StoredUser | undefined
}

type Rights = Pick<SettingsContext, 'view' | 'user'>

const DAY_MS = 24 * 3_600_000
const DEFAULT_PREVIEWS = PreviewSettings.fromPartial({
  limit: 10,
  sleepMs: 900_000,
  expireMs: 7 * DAY_MS,
  memoryBytes: 2 ** 30,
})
const MIN_MEMORY_BYTES = 16 << 20
const MAX_PREVIEWS = 50
/** Each change of the source matches its branches again, in a transaction. */
const MAX_PATTERN_LENGTH = 64
/** Names of services have 63 characters. A preview adds up to 32 to that of its stack. */
const MAX_STACK_LENGTH = 24
const HOST_KEY = /^(?:\S+ )??((?:ssh|ecdsa)-[\w@.-]+ [A-Za-z\d+/=]{40,2000})(?: .*)?$/

const bad = (field: string, problem: string): Error => invalidArgument('bad-repository', problem, { facts: { field } })

/** Returns the key of a line of `ssh-keyscan`, of `known_hosts` or of a `.pub` file; undefined if it has none. */
export const parseHostKey = (line: string): string | undefined => HOST_KEY.exec(line.trim())?.[1]

/** Returns the source with the new settings, and its old branches. @throws invalid-argument; permission-denied */
export function applySettings(context: SettingsContext, current: GitSource, update: StackGitUpdate): GitSource {
  const { user, random } = context
  const { Files = current.files, Token, HostKey, RegistryAuth, AdminRights, RotateWebhook } = update
  const { Redeploy: _, RotateWebhook: _r, ...settings } = update
  // Such a repository gets what the deployer cannot reach. An answer to a question could give it more.
  const isOfAdmin = current.adminRights || Boolean(current.previews?.dataFrom)
  if (user && (AdminRights === true || update.Previews?.DataFrom || (isOfAdmin && Object.keys(settings).length > 0)))
    throw refusal(user, '', "change a repository whose releases get an admin's rights, or whose previews get data")
  requireKnownAddresses(user, current, update)
  const source = withAddresses(context, current, update)
  const hostKey = HostKey ? parseHostKey(HostKey) : (HostKey ?? source.hostKey)
  if (hostKey === undefined) throw bad('HostKey', 'a host key is one line of ssh-keyscan, such as "ssh-ed25519 AAAA…"')
  if (Token !== undefined && !/^[!-~]{0,2000}$/.test(Token))
    throw bad('Token', 'a token is one line of ASCII without spaces, either TOKEN or USER:TOKEN')
  if (Files.some((path) => /^$|^[/-]|(^|\/)\.\.(\/|$)|\p{C}/u.test(path)))
    throw bad('Files', 'name each Compose file by its path in the repository, such as deploy/compose.yaml')
  const logins = Object.entries({ ...source.registryAuth, ...RegistryAuth }).filter(([, login]) => login !== '')
  const isNew = RotateWebhook === true || source.webhookId === ''
  return {
    ...source,
    ...(isNew && { webhookId: newClusterObjectId(random), webhookToken: newClusterObjectId(random) }),
    files: Files,
    hostKey,
    token: Token ?? source.token,
    registryAuth: Object.fromEntries(logins),
    adminRights: AdminRights ?? source.adminRights,
    previews: update.Previews ? toPreviews(context, source, update.Previews) : source.previews,
  }
}

/**
 * A deployer may have replaced an address by that of its own server. So another user who gives the repository credentials or
 * rights, or takes it over, has to name all that the deployer has chosen.
 */
function requireKnownAddresses(user: StoredUser | undefined, current: GitSource, update: StackGitUpdate): void {
  const { URL: address, WebURL, CA, Token, RegistryAuth, AdminRights, Previews } = update
  if (current.deployerId === '' || current.deployerId === user?.id) return
  if (address !== undefined && parseGitAddress(address).url !== current.url) return
  const gives = [Token, RegistryAuth, AdminRights, Previews?.DataFrom].some(Boolean)
  const takesOver = (WebURL ?? CA) !== undefined || (user === undefined && address !== undefined)
  const missing = [
    address === undefined && `--git ${current.url}${current.branch && `#${current.branch}`}`,
    WebURL === undefined && current.webUrl !== '' && `--git-web-url ${current.webUrl}`,
    CA === undefined && current.caPem !== '' && '--git-ca FILE',
  ].filter(Boolean)
  if (!(gives || takesOver) || missing.length === 0) return
  const advice = `If you trust them, add ${missing.join(' ')}. Otherwise give these flags other values, or ''`
  throw bad('URL', `another user has chosen the servers of this repository. ${advice}`)
}

/** Credentials and rights were given for one repository. Whoever names another one, or trusts another server, gets none. */
function withAddresses(context: SettingsContext, current: GitSource, update: StackGitUpdate): GitSource {
  if (update.URL === undefined && current.url === '')
    throw bad('URL', `stack ${current.id} follows no repository; run "essaim stack deploy --git URL ${current.id}"`)
  const { url, branch, isSsh } = parseGitAddress(update.URL ?? `${current.url}#${current.branch}`)
  const { id, meta, revision, looks, webhookId, webhookToken, branches, files } = current
  const previews = current.previews && { ...current.previews, dataFrom: '' }
  const kept = { id, meta, revision, looks, webhookId, webhookToken, branches, files, previews }
  const key = (): object => (isSsh ? createDeployKey(`essaim-${id}`) : {})
  const source = url === current.url ? current : { ...GitSource.create({ url }), ...kept, ...key() }
  const { WebURL: webUrl = source.webUrl, CA: caPem = source.caPem } = update
  if (webUrl !== '' && (!/^https:/.test(webUrl) || parseGitAddress(webUrl).branch !== ''))
    throw bad('WebURL', "the repository's page has the form https://HOST/PATH")
  if (caPem !== '' && !isCertificate(caPem)) throw bad('CA', 'the CA must be certificates in PEM format')
  if (source === current && webUrl === current.webUrl && caPem === current.caPem) {
    // An admin who names the address again takes it over from a deployer.
    const isAdopted = context.user === undefined && update.URL !== undefined
    return { ...current, branch, deployerId: isAdopted ? '' : current.deployerId }
  }
  judgeLimits(context, id)
  return { ...source, branch, webUrl, caPem, token: '', deployerId: context.user?.id ?? '' }
}

function isCertificate(pem: string): boolean {
  try {
    return new X509Certificate(pem).raw.length > 0
  } catch {
    return false
  }
}

/** Releases from git have the limits of the stack. A deployer with lower ones must not escape them through a repository. */
function judgeLimits({ view, user }: Rights, stack: string): void {
  const account = findDeployer(view, stackAccountId(stack))
  if (user === undefined || account === undefined) return
  const own = inStack(view, user, stack)
  const ofUser = limitsOf(own)
  const ofStack = limitsOf(account)
  const isLower = (Object.keys(ofUser) as (keyof typeof ofUser)[]).some((key) => ofUser[key] < ofStack[key])
  if (!isLower && (own.spec?.workersOnly !== true || account.spec?.workersOnly === true)) return
  const advice = `an admin can connect it, or give the stack the user's limits with "essaim stack grant ${stack}"`
  throw refusal(user, 'URL', 'connect a repository to a stack whose limits are higher than its own', { advice })
}

function toPreviews(
  context: SettingsContext,
  { id, previews: current = DEFAULT_PREVIEWS }: GitSource,
  sent: NonNullable<StackGitUpdate['Previews']>,
): PreviewSettings | undefined {
  if (sent.Pattern === '') return undefined
  const { Pattern: pattern = current.pattern, Domain = current.domain, Limit: limit = current.limit } = sent
  const { SleepMs: sleepMs = current.sleepMs, ExpireMs: expireMs = current.expireMs } = sent
  const { DataFrom: dataFrom = current.dataFrom, MemoryBytes: memoryBytes = current.memoryBytes } = sent
  const domain = Domain.toLowerCase()
  if (pattern === '' || !/^\*(\.[a-z\d][a-z\d-]{0,62}){1,8}$/.test(domain) || domain.length > 180)
    throw bad(
      'Previews',
      "previews need branches and a domain: --previews 'preview/*' --preview-domain '*.example.org'",
    )
  if (pattern.length > MAX_PATTERN_LENGTH)
    throw bad('Previews.Pattern', `the pattern of previews may have ${MAX_PATTERN_LENGTH} characters`)
  // It throws for an invalid pattern.
  new Glob(pattern)
  if (id.length > MAX_STACK_LENGTH)
    throw bad('Previews', `a stack with previews needs a name of at most ${MAX_STACK_LENGTH} characters`)
  if (limit < 1 || limit > MAX_PREVIEWS) throw bad('Previews.Limit', `a stack can have 1 to ${MAX_PREVIEWS} previews`)
  if ([sleepMs, expireMs].some((ms) => ms < 1_000 || ms > 365 * DAY_MS))
    throw bad('Previews', 'a preview sleeps or expires after 1 s to 365 days')
  if (memoryBytes < MIN_MEMORY_BYTES) throw bad('Previews.MemoryBytes', 'the tasks of previews need at least 16M')
  if (!/^([a-zA-Z\d][\w-]*)?$/.test(dataFrom)) throw bad('Previews.DataFrom', 'DataFrom must be the name of a stack')
  const next = { pattern, domain, limit, sleepMs, expireMs, dataFrom, memoryBytes }
  judgePreviews(context, id, current, next)
  return next
}

function judgePreviews({ view, user }: Rights, stack: string, old: PreviewSettings, next: PreviewSettings): void {
  if (user === undefined) return
  const own = inStack(view, user, stack)
  const covers = (granted: string): boolean => granted.startsWith('*.') && next.domain.endsWith(granted.slice(1))
  if (next.domain !== old.domain && !grantsOf(own, 'Domains').some(covers))
    throw refusal(user, 'Previews.Domain', `use the domain ${next.domain}`, ['Domains', `'${next.domain}'`])
  // Each preview has the limits of the stack again.
  const { memoryBytes = 0, nanoCpus = 0, tasks = 0 } = own.spec ?? {}
  const allowed = memoryBytes + nanoCpus + tasks > 0 ? 0 : DEFAULT_PREVIEWS.limit
  if (next.limit > Math.max(allowed, old.pattern === '' ? 0 : old.limit))
    throw refusal(user, 'Previews.Limit', `have ${next.limit} previews`)
  if (next.memoryBytes > Math.max(old.memoryBytes, DEFAULT_PREVIEWS.memoryBytes))
    throw refusal(user, 'Previews.MemoryBytes', 'give previews more memory')
  if (old.pattern === '') judgeLimits({ view, user }, stack)
}
