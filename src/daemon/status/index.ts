/**
 * Connects src/shared/problems and src/monitoring/alerts to the daemon. The code of alerts is loaded when the cluster
 * has a target.
 */
import { hostname } from 'node:os'
import { join } from 'node:path'
import { type AlertTarget, Node } from '../../../proto/gen/objects.ts'
import { NodeReport, ProblemList } from '../../../proto/gen/status.ts'
import type { Alerts } from '../../monitoring/alerts/index.ts'
import type { ControlClient } from '../../api/control-client.ts'
import { statusRoutes } from '../../api/routes/monitoring/status.ts'
import { endsWithin } from '../../shared/base/clock.ts'
import { ignoreFailedRequest, messageOf, unavailable } from '../../shared/base/errors.ts'
import type { Fault } from '../../shared/base/faults.ts'
import { Lazy } from '../../shared/base/lazy.ts'
import type { HistoryStore } from '../../monitoring/history/index.ts'
import { ReconcileLoop } from '../../shared/base/reconcile-loop.ts'
import { toSafeText } from '../../shared/base/safe-text.ts'
import { CONDITIONS, isDiskFailure, type KnownCondition } from '../../shared/causes/conditions.ts'
import { toShareMs, type Peers } from '../../shared/peer/index.ts'
import { formatProblem, listProblemsWithoutManager, withOwnCondition } from '../../shared/problems/index.ts'
import type { NodeConditions } from '../conditions/node-conditions.ts'
import type { Basics, NodePart } from '../node-part.ts'
import { ContainerEnds } from './container-ends.ts'
import { collectReports, createReport, listOwnFaults, type ReportSources } from './reports.ts'

interface StatusNeeds extends ReportSources {
  readonly control: ControlClient
  readonly peers: Peers
  readonly conditions: NodeConditions
  readonly historyStore: HistoryStore
  /** Returns the sentences about nodes that this one cannot reach. */
  networkProblems(): readonly string[]
}

/** Open dashboards ask often. They share the nodes' reports for this time, and longer in a large cluster. */
const REPORTS_VALID_MS = 5_000
const REPORTS_TIMEOUT_MS = 8_000
/** Without a leader, an election may end within this time. Otherwise the majority is reported as lost. */
const ELECTION_WAIT_MS = 3_000
/** After this time without a response of the leader, this manager responds by itself. */
const LEADER_TIMEOUT_MS = 8_000
/** `docker info` must respond also when the manager does not. */
const INFO_TIMEOUT_MS = 2_000
const ROUNDS_PER_DELAY = 4
/** `docker info` leaves further faults out. */
const MAX_FAULT_WARNINGS = 10

export function createStatusPart(basics: Basics, needs: StatusNeeds): NodePart {
  const { control, peers, swarm } = needs
  const status = new ClusterStatus(basics, needs)
  let hadTargets = false
  const loop = new ReconcileLoop(basics, {
    part: 'alerts',
    failed: 'cannot check for alerts',
    periodMs: basics.configuration.alertDelayMs / ROUNDS_PER_DELAY,
    async round(signal) {
      const targets = await status.peekTargets(signal)
      if (targets.length > 0) await (await status.alerts()).round(targets, signal)
      // A manager that starts may not have applied the targets yet, so only their removal counts.
      else if (hadTargets && swarm.status().manager) await status.forgetAlerts()
      hadTargets = targets.length > 0
    },
  })
  const ends = new ContainerEnds(basics.clock, needs.engine)
  needs.engine.events((event) => ends.note(event))
  peers.onCall('node.report', () => createReport(basics.faults, needs, ends))
  const bundle = () => import('./support-bundle.ts')
  const problems = (signal: AbortSignal) => status.read(signal)
  const sources = { ...needs, dataRoot: basics.configuration.dataRoot, problems }
  peers.onCall('node.support', async () => (await bundle()).describeThisNode(sources))
  peers.onCall('alerts.exchange', async (request, { caller, signal }) =>
    (await status.alerts()).copies.serve(request, caller.nodeId, signal),
  )
  return {
    start: () => loop.kick(),
    stop: () => loop.stop(),
    routes: statusRoutes({
      control,
      problems,
      createBundle: async (signal) => (await bundle()).createBundle(sources, signal),
      alerts: () => status.alerts(),
      parseTarget: async (request) => (await import('../../monitoring/alerts/targets.ts')).parseTarget(request),
      targetsChanged: () => loop.kick(),
    }),
    // Clients call `docker info` often, so it asks no other node. Problems of this node have their own texts.
    async warnings() {
      const request = { reports: [], undelivered: {}, lostAddress: swarm.status().lostAddress }
      const list = swarm.status().manager
        ? await control.peekProblems(request, AbortSignal.timeout(INFO_TIMEOUT_MS)).catch(ignoreFailedRequest)
        : undefined
      const own = needs.networkProblems()
      const conditions = needs.conditions.list().filter(({ kind }) => kind !== 'disk-full')
      const ownIds = ['disk', 'address', ...conditions.map(({ kind }) => kind)].map(
        (what) => `${what}/${swarm.identity()?.nodeId ?? ''}`,
      )
      const told = [...ownIds, own.length > 0 ? 'network' : '']
      return [
        ...conditions.map(({ kind, detail }) => `This node ${CONDITIONS[kind].text}: ${detail}`),
        ...own,
        ...describeFaults(basics.faults.list()),
        ...(list?.problems ?? []).filter(({ id }) => !told.includes(id)).map(formatProblem),
      ]
    },
  }
}

/** A node outside a swarm has no `essaim status`. */
function describeFaults(faults: readonly Fault[]): readonly string[] {
  const texts = new Set(faults.map(({ part, error }) => `A bug in Essaim affects the ${part} on this node: ${error}`))
  return [...texts].slice(0, MAX_FAULT_WARNINGS).map((text) => toSafeText(text))
}

class ClusterStatus {
  readonly #basics: Basics
  readonly #needs: StatusNeeds
  #reports: { untilMs: number; readonly value: Promise<readonly NodeReport[]> } | undefined
  /** As the manager has last listed them. They get the alert about a disk that blocks it, or about its crash. */
  #targets: readonly AlertTarget[] = []
  #alerts: { readonly nodeId: string; readonly value: Lazy<Alerts> } | undefined

  constructor(basics: Basics, needs: StatusNeeds) {
    this.#basics = basics
    this.#needs = needs
  }

  async read(signal: AbortSignal): Promise<ProblemList> {
    const list = await this.#unlessManagerFails((limit) => this.#askManager(limit), signal)
    const id = this.#needs.swarm.identity()?.nodeId ?? ''
    const status = { conditions: { items: this.#listDiskFailures() } }
    const node = Node.create({ id, description: { hostname: hostname() }, status })
    if (list !== undefined || status.conditions.items.length > 0)
      return withOwnCondition(list ?? ProblemList.create(), node)
    const trouble = this.#needs.swarm.manager.trouble || 'does not respond'
    const faults = await listOwnFaults(this.#basics.faults, this.#needs)
    const problems = listProblemsWithoutManager(node, trouble, faults, this.#basics.clock.wallMs())
    return ProblemList.create({ problems })
  }

  /** Returns true if this node is a manager whose disk has failed, or whose process has crashed or hangs. */
  #isManagerFailing(): boolean {
    return this.#listDiskFailures().length > 0 || this.#needs.swarm.manager.trouble !== ''
  }

  #listDiskFailures(): readonly KnownCondition[] {
    const { conditions, swarm } = this.#needs
    return swarm.identity()?.role === 'manager' ? conditions.list().filter(isDiskFailure) : []
  }

  /** Sends a request to this node's manager. Returns undefined if that does not respond for a known reason. */
  async #unlessManagerFails<T>(ask: (signal: AbortSignal) => Promise<T>, signal: AbortSignal): Promise<T | undefined> {
    const givenUp = new AbortController()
    const response = ask(AbortSignal.any([signal, givenUp.signal]))
    try {
      while (!(await endsWithin(this.#basics.clock, REPORTS_TIMEOUT_MS + ELECTION_WAIT_MS, response)))
        if (this.#isManagerFailing() || !(await this.#needs.swarm.manager.responds())) return undefined
      return await response
    } catch (error) {
      if (!this.#isManagerFailing()) throw error
      return undefined
    } finally {
      givenUp.abort()
    }
  }

  /** Asks the leader, because only it knows which managers respond. Without one, asks this manager. */
  async #askManager(signal: AbortSignal): Promise<ProblemList> {
    const { control, swarm } = this.#needs
    const known = { undelivered: await this.#findUndelivered(signal), lostAddress: swarm.status().lostAddress }
    let reports: readonly NodeReport[]
    try {
      reports = await this.#collectReports()
    } catch (error) {
      // The nodes are listed by the leader. With a majority, a list without their reports would be a false all-clear.
      const faults = await listOwnFaults(this.#basics.faults, this.#needs)
      const report = NodeReport.create({ nodeId: swarm.identity()?.nodeId ?? '', faults })
      const own = await control.peekProblems({ ...known, reports: [report] }, signal)
      if (own.hasMajority) throw unavailable('status-unknown', `cannot ask the nodes: ${messageOf(error)}; try again`)
      return own
    }
    const limit = AbortSignal.any([signal, AbortSignal.timeout(LEADER_TIMEOUT_MS)])
    const request = { ...known, reports }
    // eslint-disable-next-line essaim/no-discarded-errors -- this manager's own response or error follows
    return control.getProblems(request, limit).catch(() => control.peekProblems(request, signal))
  }

  async peekTargets(signal: AbortSignal): Promise<readonly AlertTarget[]> {
    const { swarm, control } = this.#needs
    if (!swarm.status().manager) return this.#isManagerFailing() ? this.#targets : []
    const settings = await this.#unlessManagerFails((limit) => control.peekAlertSettings({}, limit), signal)
    this.#targets = settings?.targets ?? this.#targets
    return this.#targets
  }

  /** A node that joins another cluster gets a new id, and starts without alerts. */
  alerts(): Promise<Alerts> {
    const { nodeId, clusterId } = this.#needs.swarm.identity() ?? {}
    const isManager = this.#needs.swarm.status().manager || this.#isManagerFailing()
    if (nodeId === undefined || clusterId === undefined || !isManager)
      throw unavailable('not-a-manager', 'only managers send alerts: ask one of them')
    if (this.#alerts?.nodeId !== nodeId)
      this.#alerts = { nodeId, value: new Lazy(() => this.#loadAlerts(nodeId, clusterId)) }
    return this.#alerts.value.load()
  }

  /** Without targets, nobody ends the open alerts. A later target must not get them. */
  async forgetAlerts(): Promise<void> {
    const loaded = this.#alerts
    this.#alerts = undefined
    await (await loaded?.value.ifLoaded())?.copies.removeFile()
  }

  async #loadAlerts(nodeId: string, clusterId: string): Promise<Alerts> {
    const { clock, logger, configuration } = this.#basics
    const { control, peers, swarm } = this.#needs
    const alerts = new (await import('../../monitoring/alerts/index.ts')).Alerts({
      clock,
      logger: logger.child({ part: 'alerts' }),
      peers,
      nodeId,
      clusterId,
      file: join(configuration.dataRoot, 'alerts', `${clusterId}.json`),
      delayMs: configuration.alertDelayMs,
      readProblems: async (signal) => {
        const isFollower = (): boolean => ![nodeId, ''].includes(swarm.status().managerState?.leaderNodeId ?? '')
        const list = isFollower() ? undefined : await this.read(signal)
        return isFollower() ? undefined : list
      },
      readReleases: (signal) =>
        control.peekEndedReleases({}, AbortSignal.any([signal, AbortSignal.timeout(LEADER_TIMEOUT_MS)])),
    })
    await alerts.copies.load()
    return alerts
  }

  #collectReports(): Promise<readonly NodeReport[]> {
    const { peers, swarm } = this.#needs
    const nowMs = this.#basics.clock.monotonicMs()
    const timeoutMs = swarm.status().managerState?.leaderNodeId ? REPORTS_TIMEOUT_MS : ELECTION_WAIT_MS
    if (this.#reports !== undefined && nowMs < this.#reports.untilMs) return this.#reports.value
    const round = (this.#reports = { untilMs: nowMs + REPORTS_VALID_MS, value: collectReports(peers, timeoutMs) })
    return round.value.then((reports) => {
      round.untilMs = nowMs + toShareMs(reports.length, REPORTS_VALID_MS)
      return reports
    })
  }

  async #findUndelivered(signal: AbortSignal): Promise<Readonly<Record<string, string>>> {
    const targets = await this.peekTargets(signal)
    if (targets.length === 0) return {}
    const alerts = await this.alerts()
    return Object.fromEntries(
      targets.map((each) => [each.name, alerts.findError(each)] as const).filter(([, error]) => error),
    )
  }
}
