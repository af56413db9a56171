/** One running HAProxy process: changes its routes, and reads its counters and its log. */
import type { Socket } from 'node:net'
import { sleep, type Clock } from '../../shared/base/clock.ts'
import { internalError } from '../../shared/base/errors.ts'
import { whenSettled } from '../../shared/base/lifecycle.ts'
import type { Route } from '../../shared/http-routes/index.ts'
import { HEALTH_BACKEND } from './balancers.ts'
import { DownloadCounter } from './downloads.ts'
import { commandsFor, serversOnlyIn, type Layout } from './layout.ts'
import { ADDRESS_LIMITS, DELAYED_LINE, toReachedVariable, type ReachedLimit } from './limits.ts'
import { HANDOVER_SERVER, SAMPLES_PER_SECOND, SAFE_METHODS } from './profile.ts'
import { followLog, RuntimeApi } from './runtime-api.ts'
import { WAITING_LINE } from './script.ts'
import { classifyUpload, countOpenUploads, type UploadKind } from './uploads.ts'

/** A request that has ended. */
export interface LoggedRequest {
  /** How many requests this entry represents. It is above 1 if the route's requests are sampled. */
  readonly weight: number
  readonly status: number
  /** How long the task took until the headers of its response. -1 if no task responded. */
  readonly latencyMs: number
  /** How long the proxy held it before that: in a planned gap, or while its service woke up. */
  readonly heldMs: number
  readonly durationMs: number
  readonly bytes: number
  readonly client: string
  /** `address:port` of the task, or ''. */
  readonly server: string
  readonly method: string
  /** Without the query, which often has secrets. */
  readonly url: string
  readonly upload?: UploadKind | undefined
}

export interface ProcessListener {
  request(route: Route, request: LoggedRequest): void
  /** A request has started to wait for a task. */
  waiting(): void
  /** Somebody has called the node's health address. */
  healthChecked(): void
  /** The process has exited, or does not respond. */
  lost(): void
}

export interface RouteLoad {
  readonly route: Route
  /** Requests since the previous call. */
  readonly requests: number
  readonly active: number
  readonly waiting: number
}

export interface ServerCounters {
  /** `address:port` of the task. */
  readonly server: string
  /** Responses that have begun since the server was added. */
  readonly responses: number
  /** Requests whose response has not ended. */
  readonly open: number
  /** Open requests whose response has not begun. It is too low after clients have broken off responses. */
  readonly waiting: number
}

/** Columns of `show stat` (management guide, section 9.1). */
const RESPONSE_COLUMNS = ['hrsp_1xx', 'hrsp_2xx', 'hrsp_3xx', 'hrsp_4xx', 'hrsp_5xx', 'hrsp_other']
const FAILURE_COLUMNS = ['cli_abrt', 'econ', 'eresp', 'wretr', 'wredis']

/** A line in the `log-format` of frontends.ts. */
const LOG_LINE = /^(\S+) (\S+) (\S+) (-?\d+) (-?\d+) (-?\d+) (\d+)\/?(\S*) (\S+) (\S+) (\S+) (https?):([^:]*):([^?]*)/

/**
 * A process that was told to stop closes its listeners within milliseconds. If it does not, new routes do not wait for
 * it.
 */
const STOP_TIMEOUT_MS = 2_000
const STOP_POLL_MS = 2
/** A limit is reported for this long after it has acted. */
const LIMIT_SHOWN_MS = 60_000

export class HaproxyProcess {
  readonly downloads: DownloadCounter
  #layout: Layout
  readonly #api: RuntimeApi
  readonly #log: Socket
  readonly #clock: Clock
  /** Disabled servers. They can be deleted when their last connection has ended. */
  readonly #disabled = new Set<string>()
  /** The route of each backend. A removed route stays here, because its open requests still count. */
  readonly #routes = new Map<string, Route>()
  /** The number of requests of each server at the previous call of `load`. */
  #counted = new Map<string, number>()
  /** The backends that were not chosen then. Their earlier requests are no load. */
  #uncounted = new Set<string>()
  /** By `<backend>/<server>`: the requests that the script has ended with 502 (profile.ts). */
  readonly #endedByScript = new Map<string, number>()

  constructor(adminSocket: string, layout: Layout, clock: Clock, listener: ProcessListener) {
    this.#layout = layout
    this.#clock = clock
    for (const { backend, route } of layout.backends.values()) this.#routes.set(backend, route)
    this.#log = followLog(adminSocket, (line) => this.#logged(line, listener))
    this.#api = new RuntimeApi(adminSocket, clock, () => {
      this.#log.destroy()
      listener.lost()
    })
    this.downloads = new DownloadCounter(this.#api, clock, layout.listeners.limits.perAddress.downloads)
  }

  get layout(): Layout {
    return this.#layout
  }

  get isConnected(): boolean {
    return this.#api.isOpen
  }

  /**
   * Closes the connections to the process, which keeps running. A replaced process exits only after they are closed.
   */
  disconnect(): void {
    this.#api.close()
  }

  /**
   * Applies the layout. A failure leaves the process in an unknown state: it is disconnected and must be replaced.
   *
   * @throws internal `proxy-command` if HAProxy rejects a command
   */
  async change(next: Layout): Promise<void> {
    const before = this.#layout
    this.#layout = next
    for (const { backend, route } of next.backends.values()) this.#routes.set(backend, route)
    for (const group of commandsFor(before, next)) {
      const replies = await this.#api.askAll(group.map(({ text }) => text))
      const failed = group.findIndex(({ success = /^$/ }, at) => !success.test(replies[at] ?? ''))
      if (failed < 0) continue
      const text = group[failed]?.text ?? ''
      const reply = replies[failed] ?? ''
      this.disconnect()
      // Show only the command's first line, because the following lines may contain a private key.
      throw internalError('proxy-command', `HAProxy refuses "${text.replace(/\n.*/s, '')}": ${reply}`)
    }
    for (const { id } of serversOnlyIn(next, before)) this.#disabled.delete(id)
    for (const { id } of serversOnlyIn(before, next)) this.#disabled.add(id)
  }

  async deleteUnusedServers(): Promise<void> {
    for (const id of this.#disabled) {
      if ((await this.#api.ask(`del server ${id}`)).includes('connections')) continue
      this.#disabled.delete(id)
      this.#endedByScript.delete(id)
    }
  }

  /** Returns whether a request waits in a backend that has lost its route, and will never get a task. */
  async hasStrandedRequests(): Promise<boolean> {
    return (await this.#waiting()).some((backend) => !this.#layout.backends.has(backend))
  }

  /** Returns the number of connections from clients. */
  async connections(): Promise<number> {
    return this.#readInfo('CurrConns')
  }

  /** Returns the limits that have recently acted, each with the last address that it has hit. */
  async reachedLimits(): Promise<readonly ReachedLimit[]> {
    const replies = await this.#api.askAll(ADDRESS_LIMITS.map((name) => `get var ${toReachedVariable(name)}`))
    return ADDRESS_LIMITS.flatMap((name, index) => {
      const [, seconds, address] = /value=<(\d+)\/([\da-f:.]+)>/.exec(replies[index] ?? '') ?? []
      const ageMs = Math.abs(this.#clock.wallMs() - Number(seconds) * 1_000)
      if (address === undefined || ageMs > LIMIT_SHOWN_MS) return []
      return { name, address, allowed: this.#layout.listeners.limits.perAddress[name] }
    })
  }

  /** Waits until the process has closed its listeners. Any reply would not do: another thread may handle the signal. */
  async untilStoppedAccepting(): Promise<void> {
    const endMs = this.#clock.monotonicMs() + STOP_TIMEOUT_MS
    while ((await this.#readInfo('Listeners')) > 0 && this.#clock.monotonicMs() < endMs)
      await sleep(this.#clock, STOP_POLL_MS)
  }

  /** Returns the servers that fail their health check, as `<backend>/<address>`. */
  async unhealthy(): Promise<ReadonlySet<string>> {
    const checked = this.#layout.backends.values().filter(({ profile }) => profile.isChecked)
    const rows = await this.#api.statistics(new Set(checked.map(({ backend }) => backend)))
    const down = rows.filter((row) => row('status').startsWith('DOWN'))
    return new Set(down.map((row) => `${row('pxname')}/${row('svname')}`))
  }

  /**
   * Returns the load of the chosen routes. It is counted at the tasks, so requests that a middleware responds to are no
   * load.
   */
  async load(isChosen: (route: Route) => boolean): Promise<readonly RouteLoad[]> {
    const chosen = new Map(this.#routes.entries().filter(([, route]) => isChosen(route)))
    const uncounted = this.#uncounted
    this.#uncounted = new Set(this.#routes.keys().filter((backend) => !chosen.has(backend)))
    if (chosen.size === 0) return []
    // Ask for the waiting requests first, and then for the active ones. In the opposite order, a request that gets its
    // task between the two commands would be counted by neither.
    const waiting = Map.groupBy(await this.#waiting(), (backend) => backend)
    const rows = (await this.#api.statistics(new Set(chosen.keys()))).filter((row) => row('svname') !== HANDOVER_SERVER)
    const before = this.#counted
    this.#counted = new Map()
    const atTasks = rows.map((row) => {
      const id = `${row('pxname')}/${row('svname')}`
      const total = Number(row('stot'))
      this.#counted.set(id, total)
      const earlier = uncounted.has(row('pxname')) ? total : (before.get(id) ?? 0)
      // A server that was deleted and added again counts from 0.
      const requests = total < earlier ? total : total - earlier
      return { backend: row('pxname'), requests, active: Number(row('scur')) }
    })
    const byBackend = Map.groupBy(atTasks, ({ backend }) => backend)
    return [...chosen].map(([backend, route]) => {
      const sum = (key: 'requests' | 'active'): number =>
        (byBackend.get(backend) ?? []).reduce((total, server) => total + server[key], 0)
      return { route, requests: sum('requests'), active: sum('active'), waiting: waiting.get(backend)?.length ?? 0 }
    })
  }

  /**
   * Returns the counters of each server of the chosen routes.
   * @param withoutUploads leaves unfinished uploads out of `waiting`, which takes further commands
   */
  async counters(isChosen: (route: Route) => boolean, withoutUploads: boolean): Promise<readonly ServerCounters[]> {
    const chosen = this.#routes.entries().filter(([, route]) => isChosen(route))
    const rows = await this.#api.statistics(new Set(chosen.map(([backend]) => backend)))
    const withoutColumn = await this.#failuresWithoutColumn()
    const ofTasks = rows.filter((row) => row('svname') !== HANDOVER_SERVER)
    const counted = ofTasks.map((row) => {
      const id = `${row('pxname')}/${row('svname')}`
      const sum = (columns: readonly string[]): number => columns.reduce((total, name) => total + Number(row(name)), 0)
      const responses = sum(RESPONSE_COLUMNS)
      const failed = sum(FAILURE_COLUMNS) + Math.ceil(withoutColumn.get(id) ?? 0)
      // HAProxy has no such counter: `scur` includes the WebSockets and downloads.
      const waiting = Math.min(Number(row('scur')), Number(row('stot')) - responses - failed)
      return { id, server: row('svname'), responses, open: Number(row('scur')), waiting }
    })
    const withWaiting = new Set(counted.filter(({ waiting }) => withoutUploads && waiting > 0).map(({ id }) => id))
    const uploads = await countOpenUploads(this.#api, withWaiting)
    return counted.map(({ id, ...each }) => ({ ...each, waiting: Math.max(0, each.waiting - (uploads.get(id) ?? 0)) }))
  }

  /**
   * Debian 12's HAProxy 2.6 has the requests that the script ends in no column of `show stat`. 2.8 and 3.0 count them.
   */
  async #failuresWithoutColumn(): Promise<ReadonlyMap<string, number>> {
    if (this.#endedByScript.size === 0) return this.#endedByScript
    const isOld = /^Version: 2\.[0-6]\./m.test(await this.#api.ask('show info'))
    return isOld ? this.#endedByScript : new Map()
  }

  async #readInfo(field: string): Promise<number> {
    return Number(new RegExp(`^${field}: (\\d+)`, 'm').exec(await this.#api.ask('show info'))?.[1])
  }

  /** Returns the backend of each request that waits for a task. */
  async #waiting(): Promise<readonly string[]> {
    return (await this.#api.ask('waiting')).match(/\S+/g) ?? []
  }

  #logged(line: string, listener: ProcessListener): void {
    if (line === WAITING_LINE) listener.waiting()
    // A failure disconnects the process, which tells the listener.
    if (line === DELAYED_LINE) void whenSettled(this.downloads.recount())
    const [, backend = '', rate, heldMs, status, latencyMs, durationMs, bytes, ...texts] = LOG_LINE.exec(line) ?? []
    const [upload = '', client = '', server = '', method = '', scheme = '', host = '', path = ''] = texts
    if (backend === HEALTH_BACKEND) listener.healthChecked()
    const route = this.#routes.get(backend)
    if (route === undefined) return
    const weight = Math.max(1, (Number(rate) || 0) / SAMPLES_PER_SECOND)
    if (status === '502' && Number(latencyMs) < 0 && !SAFE_METHODS.includes(method)) {
      const id = `${backend}/${server}`
      this.#endedByScript.set(id, (this.#endedByScript.get(id) ?? 0) + weight)
    }
    listener.request(route, {
      weight,
      status: Number(status),
      latencyMs: Number(latencyMs),
      heldMs: Number(heldMs) || 0,
      durationMs: Number(durationMs),
      bytes: Number(bytes),
      client,
      method,
      server: server === '<NOSRV>' ? '' : server,
      url: `${scheme}://${host}${path}`,
      upload: classifyUpload(method, upload),
    })
  }
}
