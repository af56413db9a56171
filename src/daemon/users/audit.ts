/**
 * Writes the audit log: every change, shell, login and refusal on this manager, once the API has been enabled.
 *
 * It takes only names and permissions from a request, and from an error only its code or the text of a refusal. So it
 * has no secrets.
 */
import { hostname } from 'node:os'
import { nameOf } from '../../shared/service-spec/lookups.ts'
import { GIT_USER } from '../../shared/api-types/git.ts'
import type { ReleaseRequest } from '../../shared/api-types/releases.ts'
import type { AuditEntry } from '../../shared/api-types/users.ts'
import type { ControlClient } from '../../api/control-client.ts'
import type { ApiRequest, RequestObserver, RequestOutcome } from '../../api/server.ts'
import { bestEffort } from '../../shared/base/best-effort.ts'
import type { Clock } from '../../shared/base/clock.ts'
import { EssaimError, hasCode, ignoreFailedRequest } from '../../shared/base/errors.ts'
import { RateLimit } from '../../shared/base/rate-limit.ts'
import { toPlainText } from '../../shared/base/safe-text.ts'
import type { HistoryStore } from '../../monitoring/history/index.ts'
import { containerName } from '../../shared/service-spec/templates.ts'
import { describeRequest, formatChanges, listSentPermissions, readField } from './permissions.ts'
import { listReleasePermissions, readStoredPermissions, RELEASE, type StoredPermissions } from './permissions.ts'

interface AuditNeeds {
  readonly clock: Clock
  readonly control: ControlClient
  readonly historyStore: HistoryStore
  isEnabled(): boolean
}

interface GitRelease {
  readonly stack: string
  readonly request: ReleaseRequest
  readonly asAdmin: boolean
}

const KEEP_MS = 365 * 24 * 3_600_000
const MAX_TEXT_LENGTH = 400
/** Enough for hundreds of grants or mounts. */
const MAX_DETAIL_LENGTH = 8_000
const LOOKUP_TIMEOUT_MS = 1_000
/** Reads that give away keys, passwords or files. */
const SENSITIVE =
  /^GET \/(swarm(\/unlockkey)?|containers\/\{id\}\/(archive|export|attach\/ws)|images\/(.*\/)?get|stacks\/.*\/variables)$/
/** These only belong to a request that has its own entry, or change nothing. */
const UNINTERESTING = /^POST .*\/(resize|wait|plan|options)$|^POST \/(exec|runs)\/.*\/start$|^DELETE \/runs\//
const UPLOAD = 'POST /stacks/{name}/files/{tree}'
const RUN = 'POST /stacks/{name}/runs'
const FORWARD = 'POST /containers/{id}/forward'
const REFUSALS =
  /^(not-granted|user-removed|(users|sessions)-unconfirmed|session-unknown|link-used|certificate-(required|unknown|expired))$/
/** After an error of these classes, the leader may have made the change. */
const UNKNOWN_OUTCOME_CLASSES = ['unavailable', 'deadline-exceeded', 'canceled']
const ENABLING = ['/api/enable', '/dashboard/enable']
const VERBS: Readonly<Record<string, string>> = { GET: 'read', HEAD: 'read', PUT: 'write', DELETE: 'remove' }

export class AuditLog {
  readonly #needs: AuditNeeds
  /**
   * Clients open a connection for each command. So the use of a key or session at one address is noted once an hour.
   */
  readonly #logins: RateLimit
  /** Port scanners must not keep the disks busy. */
  readonly #strangers: RateLimit
  /**
   * Uploads and forwarded ports take many requests. So they are noted once a minute for each key, object and result.
   */
  readonly #series: RateLimit
  readonly #credentials = new WeakMap<ApiRequest['exchange'], string>()

  constructor(needs: AuditNeeds) {
    this.#needs = needs
    this.#logins = new RateLimit(needs, { perSecond: 1 / 3_600, burst: 1, maxKeys: 10_000 })
    this.#series = new RateLimit(needs, { perSecond: 1 / 60, burst: 1, maxKeys: 10_000 })
    this.#strangers = new RateLimit(needs, { perSecond: 1 / 10, burst: 20, maxKeys: 10_000 })
  }

  /** Notes with which key or session a user makes a request. See `Login.name`. */
  noteLogin(request: ApiRequest, credential = ''): void {
    this.#credentials.set(request.exchange, credential)
    if (!this.#logins.take(`${credential} ${addressOf(request)}`)) return
    const Action = credential.startsWith('session') ? 'session use' : 'login'
    this.#add(request, addressOf(request), { Action, Object: '', Result: 'ok', Detail: '' })
  }

  /** Records a login or a logout at the dashboard, which are no requests to the API. */
  noteSession({ user = 'unknown', ...entry }: SessionEvent): void {
    const { Address, Credential, Result } = entry
    if (Result !== 'ok' && !this.#strangers.take(Address)) return
    if (Result === 'ok') this.#logins.take(`${Credential} ${Address}`)
    this.#write(user, { ...entry, Object: '' })
  }

  /**
   * Runs `create`, and records it like a user's request for a release.
   *
   * @throws the error of `create`
   */
  async recordGitRelease({ stack, request, asAdmin }: GitRelease, create: () => Promise<void>): Promise<void> {
    if (!this.#needs.isEnabled()) return create()
    const stored = (await readStoredPermissions(this.#needs.control, RELEASE, stack).catch(ignoreFailedRequest)) ?? {
      permissions: [],
    }
    const write = (Result: Facts['Result'], outcome: string): void => {
      const parts = [`commit ${request.Commit ?? ''}`]
      if (asAdmin) parts.push('admin rights')
      if (request.DataFrom) parts.push(`data from ${request.DataFrom}`)
      const Detail = outcome === '' ? parts.join(', ') : `${parts.join(', ')}; ${outcome}`
      this.#write(GIT_USER, {
        Action: formatAction(RELEASE),
        Object: stack,
        Result,
        Detail,
        Address: '',
        Credential: '',
      })
    }
    const changes = formatChanges(stored.permissions, listReleasePermissions(request, stored))
    try {
      await create()
    } catch (error) {
      // The commit is tried again until that release has ended.
      if (hasCode(error, 'release-in-progress')) throw error
      if (!(error instanceof EssaimError) || UNKNOWN_OUTCOME_CLASSES.includes(error.class)) write('unknown', changes)
      else if (REFUSALS.test(error.code)) write('refused', error.message)
      else write('failed', error.code)
      throw error
    }
    write('ok', changes)
  }

  /** See `RequestObserver`. */
  observe(request: ApiRequest): ReturnType<RequestObserver> {
    const { exchange, route } = request
    if (!this.#needs.isEnabled() && !ENABLING.includes(route?.path ?? '')) return undefined
    const key = `${exchange.method} ${route?.path ?? ''}`
    const isChange = route !== undefined && !['GET', 'HEAD'].includes(route.method) && !UNINTERESTING.test(key)
    const isRecorded = isChange || SENSITIVE.test(key)
    // A closed socket has no address.
    const address = addressOf(request)
    let name = exchange.params['id'] ?? exchange.params['name'] ?? ''
    let isAdmitted = false
    let stored: StoredPermissions | undefined
    return {
      admitted: async () => {
        isAdmitted = true
        // Clients name objects by their ids, which mean nothing after a removal.
        if (!isRecorded) return
        await Promise.all([
          bestEffort('read the permissions of an audited object', async () => {
            stored = await readStoredPermissions(this.#needs.control, key, name)
          }),
          bestEffort('look up the name of an audited object', async () => {
            name = await this.#lookUp(key, name)
          }),
        ])
      },
      ended: (outcome) => {
        const isRefused = outcome.error instanceof EssaimError && REFUSALS.test(outcome.error.code)
        if (!(isRefused || isRecorded) || !this.#needs.isEnabled()) return
        if (isRefused && exchange.user === undefined && !this.#strangers.take(address)) return
        const sent = sentNames(request, key)
        // The leader completes a change even if the client leaves before the response.
        const failure = isAdmitted && exchange.signal.aborted ? 'unknown' : 'failed'
        const Result = isRefused ? 'refused' : outcome.error === undefined && outcome.status < 400 ? 'ok' : failure
        const series = `${this.#credentials.get(exchange) ?? ''} ${name} ${sent.detail} ${Result}`
        if ([UPLOAD, FORWARD].includes(key) && !this.#series.take(series)) return
        const changes = formatChanges(stored?.permissions ?? [], listSentPermissions(key, exchange, stored))
        const done = [sent.detail, describeRequest(key, exchange), changes].filter((text) => text !== '').join('; ')
        const Detail = mayHaveEffect(Result) ? done : formatFailure(outcome, isRefused)
        this.#add(request, address, { Action: formatAction(key), Object: name || sent.name, Result, Detail }, isRefused)
      },
    }
  }

  async #lookUp(key: string, reference: string): Promise<string> {
    const { control } = this.#needs
    const signal = AbortSignal.timeout(LOOKUP_TIMEOUT_MS)
    if (/\/containers\/.*\/(exec|archive|forward|attach|stop|start|restart|kill)$/.test(key)) {
      const { tasks } = await control.listTasks({ filters: { _container: { values: [reference] } } }, signal)
      const [task, another] = tasks
      // For a deployer, the same `container_name` may mean a container of its own stack.
      if (task?.supervision?.containerName === reference) return reference
      return task && !another ? containerName(await control.getTask({ reference: task.id }, signal)) : reference
    }
    if (key === 'POST /runs/{id}/stop') return containerName(await control.getTask({ reference }, signal))
    if (key.includes(' /nodes/{id}'))
      return (await control.getNode({ reference }, signal)).description?.hostname ?? reference
    const get = new Map<string, ControlClient['getService' | 'getNetwork' | 'getSecret' | 'getConfig']>([
      ['services', control.getService],
      ['networks', control.getNetwork],
      ['secrets', control.getSecret],
      ['configs', control.getConfig],
    ]).get(key.split('/')[1] ?? '')
    if (get === undefined || !/^[a-z\d]{25}$/.test(reference)) return reference
    return nameOf(await get({ reference }, signal))
  }

  #add({ exchange }: ApiRequest, Address: string, facts: Facts, isRefused = false): void {
    const user = exchange.user ? nameOf(exchange.user) : isRefused ? 'unknown' : 'local'
    this.#write(user, { ...facts, Address, Credential: this.#credentials.get(exchange) ?? '' })
  }

  #write(user: string, facts: Omit<AuditEntry, 'Time' | 'User' | 'Node'>): void {
    const texts = { Object: clean(facts.Object), Detail: clean(facts.Detail, MAX_DETAIL_LENGTH) }
    const data = { ...facts, ...texts, Node: hostname() }
    const subject = `${facts.Action.split(' ')[0] ?? ''}/${data.Object}`
    // A full history store cuts each kind by itself, so a flood of refusals does not push out the user's changes.
    const kind = mayHaveEffect(facts.Result) ? 'audit' : 'audit-failure'
    this.#needs.historyStore.add({ kind, subject, user, data, keepMs: KEEP_MS })
  }
}

type Facts = Pick<AuditEntry, 'Action' | 'Object' | 'Result' | 'Detail'>

type SessionEvent = Pick<AuditEntry, 'Action' | 'Result' | 'Detail' | 'Address' | 'Credential'> & {
  /** Undefined for a wrong link. */
  readonly user: string | undefined
}

const mayHaveEffect = (result: Facts['Result']): boolean => result === 'ok' || result === 'unknown'

/**
 * The dashboard's server calls on a unix socket, which has no address, and names its client in a header. A client of
 * the TLS port has no address either once it has reset its connection, but must not choose one.
 */
const addressOf = ({ message: { socket, headers } }: ApiRequest): string =>
  socket.remoteAddress?.replace(/^::ffff:/, '') ??
  ('encrypted' in socket ? '' : clean(String(headers['x-real-ip'] ?? '')))

/** The text is the client's, and is shown on an admin's terminal. */
const clean = (text: string, length = MAX_TEXT_LENGTH): string =>
  toPlainText(text.length > length ? `${text.slice(0, length).toWellFormed()}…` : text)

/** `POST /services/{id}/update` is `service update`, and `DELETE /secrets/{id}` is `secret remove`. */
function formatAction(key: string): string {
  if (key === UPLOAD) return 'stack upload'
  if (key === RUN) return 'stack run'
  const [method = '', path = ''] = key.split(' ')
  const [noun = 'request', ...words] = path.split('/').filter((word) => /^(?!json$)\w/.test(word))
  return [noun.replace(/s$/, ''), ...words, ...(VERBS[method] ? [VERBS[method]] : [])].join(' ')
}

/** Other messages may repeat a value of the request. */
function formatFailure({ status, error }: RequestOutcome, isRefused: boolean): string {
  if (!(error instanceof EssaimError)) return `status ${status}`
  return isRefused ? error.message : error.code
}

/** Returns the object's name in the body or query, and its image or program. Arguments may contain passwords. */
function sentNames({ exchange }: ApiRequest, key: string): { readonly name: string; readonly detail: string } {
  const body = exchange.received
  const text = (...path: readonly string[]): string => {
    const value = path.reduce(readField, body)
    return typeof value === 'string' ? value : ''
  }
  const program = (field: string): string => /^[\w./-]{2,}$/.exec(text(field, '0'))?.[0] ?? ''
  // Log only the fields that the route reads. Otherwise a client could choose what the log says.
  const findDetail = (): string => {
    if (/^POST \/(dashboard|users)\/links$/.test(key)) return text('User')
    if (key.endsWith('/exec')) return program('Cmd')
    if (key === RUN) return `${text('Service')} ${program(text('Entrypoint', '0') ? 'Entrypoint' : 'Cmd')}`.trim()
    if (key === FORWARD) return `port ${Number(exchange.query.text('port'))}`
    if (key.endsWith('/certificate')) return readField(body, 'KeepOld') === true ? 'key added' : 'keys replaced'
    const rollback = key === 'POST /services/{id}/update' ? (exchange.query.text('rollback') ?? '') : ''
    if (rollback === 'previous') return 'rollback'
    if (/^\d+$/.test(rollback)) return `rollback to version ${rollback}`
    return key.includes(' /services/') ? text('TaskTemplate', 'ContainerSpec', 'Image') : text('Image')
  }
  return { name: text('Name') || (exchange.query.text('name') ?? ''), detail: findDetail() }
}
