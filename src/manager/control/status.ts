/** Handlers for the cluster's problems, and for the targets of alerts. */
import type { RemoveRequest } from '../../../proto/gen/control.ts'
import {
  TaskState,
  type AlertSettings,
  type AlertTarget,
  type Release,
  type Service,
  type Task,
} from '../../../proto/gen/objects.ts'
import type { ProblemList, ProblemsRequest, SecretValues } from '../../../proto/gen/status.ts'
import { formatOptions, grantsOf, isStackAccount, listMisfits } from '../../shared/access/index.ts'
import { containerName } from '../../shared/service-spec/templates.ts'
import type { Clock } from '../../shared/base/clock.ts'
import { readDate } from '../../shared/base/dates.ts'
import { alreadyExists, notFound, resourceExhausted } from '../../shared/base/errors.ts'
import { newClusterObjectId } from '../../shared/base/ids.ts'
import type { Random } from '../../shared/base/random.ts'
import { ownerOf } from '../../shared/base/stack-labels.ts'
import {
  describeOpen,
  findProblems,
  formatReminder,
  isUnfinishedJournal,
  type ExposedPort,
  type GitFacts,
  type MissingBuilder,
  type StatusFacts,
  type CheckedService,
  type WaitingStart,
  type ExceedingStack,
  type OrphanedRun,
  type TakenPort,
  listStoppedServices,
} from '../../shared/problems/index.ts'
import { certificateStates } from '../acme/index.ts'
import { lacksProtection } from '../containment-change.ts'
import { formatPort, isAccepted, listExposedPorts } from '../exposed-ports.ts'
import { listDrains } from '../forecast/index.ts'
import { listUnreviewedGrants } from '../grant-reviews.ts'
import { findDeployerDomains } from '../http-services.ts'
import { staysFinished } from '../task-rules/exit-marks.ts'
import { eligibility } from '../task-rules/eligibility.ts'
import { listUngrantedStops } from '../task-rules/grants.ts'
import { shouldRun, newestFirst } from '../task-rules/task-life.ts'
import { listAwaitedPorts, listRivals } from '../published-ports.ts'
import type { RaftNode } from '../raft/contract.ts'
import { findRouteConflicts } from '../route-conflicts.ts'
import { effectiveMode } from '../service-state.ts'
import type { ReadView, Store, WriteView } from '../store/contract.ts'
import { findShadowed } from '../backup/coverage.ts'
import { computeOverview, isReadOnly, toBackupFacts } from '../backup/index.ts'
import { listSharingServers } from '../volumes/databases.ts'
import { parseBackupPolicy } from '../backup/policy.ts'
import { listSplitVolumes } from '../volumes/directories.ts'
import { listWaitingFailovers } from '../volumes/failovers.ts'
import { listOnlyCopies } from '../volumes/status.ts'
import { listAllCredentials } from './credentials.ts'
import { listCrowdedServices } from './crowded-services.ts'
import { listSecretLines } from './redact.ts'
import { groupActiveTasks, listOffenders, listOrphanedRuns } from './revocation.ts'

interface StatusComponents {
  readonly store: Store
  readonly clock: Clock
  readonly random: Random
  readonly raft: Pick<RaftNode, 'status'>
  readonly listGitFacts?: (view: ReadView) => readonly GitFacts[]
  readonly listMissingBuilders?: (view: ReadView) => readonly MissingBuilder[]
  readonly listWaitingStarts?: (view: ReadView) => readonly WaitingStart[]
  readonly listNewerImages?: (view: ReadView) => ProblemList['newerImages']
}

export type StatusHandlers = ReturnType<typeof createStatusHandlers>

const MAX_TARGETS = 20

export function createStatusHandlers(components: StatusComponents) {
  const { store, clock, random } = components
  const getProblems = async (request: ProblemsRequest): Promise<ProblemList> => {
    const facts = store.view((view) => collectFacts(view, components, request))
    const { hasMajority, nodes, services } = facts
    const stacks = services.map(({ service }) => ownerOf(service.spec?.annotations?.labels))
    return {
      problems: findProblems(facts),
      hasMajority,
      nodes: nodes.size,
      stacks,
      maintenance: describeOpen(facts.maintenance),
      reminder: formatReminder(facts),
      stopped: listStoppedServices(facts),
      drains: hasMajority ? store.view((view) => listDrains(view, facts.nowMs)) : [],
      newerImages: store.view((view) => components.listNewerImages?.(view) ?? []),
    }
  }
  return {
    getProblems,
    peekProblems: getProblems,
    getAlertSettings: async (): Promise<AlertSettings> => ({ targets: store.view(listTargets) }),
    peekAlertSettings: async (): Promise<AlertSettings> => ({ targets: store.view(listActiveTargets) }),
    peekSecretValues: async (): Promise<SecretValues> => ({ values: store.view(listSecretLines) }),

    addAlertTarget: (request: AlertTarget): Promise<AlertTarget> =>
      store.update((view) => {
        const targets = listTargets(view)
        const name = chooseName(targets, request)
        const target = { ...request, name, id: newClusterObjectId(random), createdAtMs: readDate(clock).earliestMs }
        writeTargets(view, [...targets, target])
        return target
      }),

    removeAlertTarget: ({ reference }: RemoveRequest): Promise<object> =>
      store.update((view) => {
        const kept = listTargets(view).filter(({ name }) => name !== reference)
        if (kept.length === listTargets(view).length)
          throw notFound('no-such-alert-target', `alert target ${reference} not found; "essaim alert ls" lists them`)
        writeTargets(view, kept)
        return {}
      }),
  }
}

const listTargets = (view: ReadView): readonly AlertTarget[] => view.cluster()?.alerts?.targets ?? []

/** A restored cluster may be a drill. Its heartbeat would hide that the real cluster is dead. */
const listActiveTargets = (view: ReadView): readonly AlertTarget[] =>
  listTargets(view).filter(({ format }) => format !== 'heartbeat' || !isReadOnly(view))

function writeTargets(view: WriteView, targets: readonly AlertTarget[]): void {
  const cluster = view.cluster()
  if (targets.length > MAX_TARGETS)
    throw resourceExhausted('too-many-alert-targets', `a cluster can have ${MAX_TARGETS} alert targets; remove one`)
  if (cluster) view.update('cluster', { ...cluster, alerts: { targets } })
}

function chooseName(targets: readonly AlertTarget[], { name, format }: AlertTarget): string {
  const taken = new Set(targets.map((target) => target.name))
  if (taken.has(name))
    throw alreadyExists(
      'alert-target-exists',
      `alert target ${name} already exists; remove it, or choose another --name`,
    )
  let chosen = name || format
  for (let number = 2; taken.has(chosen); number += 1) chosen = `${format}${number}`
  return chosen
}

function findTakenPort(view: ReadView, service: Service): TakenPort | undefined {
  for (const port of listAwaitedPorts(service)) {
    const [holder] = listRivals(view, service.id, port)
    if (holder !== undefined) return { service, name: formatPort(port), holder }
  }
  return undefined
}

function collectFacts(view: ReadView, components: StatusComponents, request: ProblemsRequest): StatusFacts {
  const { store, clock, raft, listGitFacts, listMissingBuilders } = components
  const { members, leader, raftId } = raft.status()
  const nowMs = store.clock.wallMs()
  const dateMs = clock.wallMs()
  // A follower knows only its own connections. It needs none to other followers while it has a leader.
  const isFollowing = leader !== undefined && leader.raftId !== raftId
  const hasIngress = view.cluster()?.http?.enabled === true
  const services = [...view.list('service')].map((service) => toCheckedService(view, service))
  return {
    ...request,
    // A proxy that is switched off says that it has not started.
    reports: request.reports.map((report) => (hasIngress ? report : { ...report, proxyProblem: '' })),
    nowMs,
    dateMs,
    ownNodeId: members.find((member) => member.raftId === raftId)?.nodeId ?? '',
    hasMajority: leader !== undefined,
    managers: members
      .filter(({ voter }) => voter)
      .map(({ nodeId, reachable }) => ({ nodeId, reachable: reachable || isFollowing })),
    nodes: new Map([...view.list('node')].map((node) => [node.id, node])),
    services,
    waitingStarts: components.listWaitingStarts?.(view) ?? [],
    waitingFailovers: listWaitingFailovers(view),
    ungrantedServiceIds: listUngrantedStops(view).map(({ id }) => id),
    crowdedServices: listCrowdedServices(view, services),
    exposedServices: listExposedServices(view, services),
    exposedPorts: listUnacceptedPorts(view),
    takenPorts: services.flatMap(({ service }) => findTakenPort(view, service) ?? []),
    exceedingStacks: listExceedingStacks(view),
    orphanedRuns: describeOrphanedRuns(view),
    unreviewedGrants: listUnreviewedGrants(view),
    networks: [...view.list('network')],
    volumes: [...view.list('volume')],
    onlyCopies: new Map([...view.list('node')].map((node) => [node.id, listOnlyCopies(view, node)])),
    splitVolumes: listSplitVolumes(view),
    sharingServers: listSharingServers(view),
    strayData: listStrayData(view, request),
    backups: toBackupFacts(view, computeOverview(view, readDate(clock).latestMs).items),
    releases: listNewestReleases(view),
    repositories: listGitFacts?.(view) ?? [],
    missingBuilders: listMissingBuilders?.(view) ?? [],
    maintenance: view.cluster()?.maintenance,
    unfinishedJournals: [...view.list('config')].filter(isUnfinishedJournal),
    routeConflicts: findRouteConflicts(view),
    certificates: hasIngress ? certificateStates(view, dateMs) : [],
    rootCaPem: view.cluster()?.rootCa?.certificatePem,
    keys: listKeys(view),
    deployerDomains: findDeployerDomains(view),
  }
}

function listExceedingStacks(view: ReadView): readonly ExceedingStack[] {
  const accounts = [...view.list('user')].filter(isStackAccount)
  const active = accounts.length === 0 ? new Map<string, never>() : groupActiveTasks(view)
  return accounts.flatMap((account) => {
    const [stack = ''] = grantsOf(account, 'Stacks')
    const locking = account.undecided === true ? listMisfits(view, account) : []
    const misfits = [...locking, ...listOffenders(view, account, active).map(({ misfit }) => misfit)]
    if (misfits.length === 0) return []
    const services = [...new Set(misfits.map(({ service }) => service))]
    const isGrantable = misfits.every(({ obstacle }) => obstacle === undefined)
    const options = isGrantable ? formatOptions(misfits.flatMap(({ missing }) => missing)) : ''
    return { stack, services, options, isLocked: locking.length > 0 }
  })
}

function describeOrphanedRuns(view: ReadView): readonly OrphanedRun[] {
  return listOrphanedRuns(view).map((task) => ({
    stack: ownerOf(task.serviceAnnotations?.labels),
    name: containerName(task),
  }))
}

/** The tasks of a job may end as they have begun. */
function listExposedServices(view: ReadView, services: readonly CheckedService[]): readonly Service[] {
  return services
    .filter(({ isJob, slots }) => !isJob && slots.flat().some((task) => lacksProtection(view, task)))
    .map(({ service }) => service)
}

function listUnacceptedPorts(view: ReadView): readonly ExposedPort[] {
  return listExposedPorts(view, [...view.list('service')]).filter((port) => !isAccepted(port.service, port))
}

function listKeys(view: ReadView): NonNullable<StatusFacts['keys']> {
  const { enabled = false, dashboardDomain = '' } = view.cluster()?.api ?? {}
  return listAllCredentials(view)
    .filter(({ kind }) => (kind === 'key' && enabled) || (kind === 'passkey' && dashboardDomain !== ''))
    .map(({ user, ...key }) => ({ ...key, userId: user.id, userName: user.spec?.annotations?.name ?? '' }))
}

function listNewestReleases(view: ReadView): readonly Release[] {
  const byStack = Map.groupBy(view.list('release'), ({ stack }) => stack)
  return [...byStack.values()].map((releases) => releases.reduce((a, b) => (a.number > b.number ? a : b)))
}

/** A node can speak only of its own tasks. */
function listStrayData(view: ReadView, { reports }: ProblemsRequest): StatusFacts['strayData'] {
  const found = reports.flatMap(({ nodeId, strays }) =>
    strays.flatMap(({ taskId, ...stray }) => {
      const task = view.get('task', taskId)
      const service = task?.nodeId === nodeId ? view.get('service', task.serviceId) : undefined
      // That problem has its own report.
      if (service && findShadowed(view, service)?.path === stray.path) return []
      return service?.spec && !parseBackupPolicy(service.spec).excludesPath(stray.path) ? { ...stray, service } : []
    }),
  )
  return [...new Map(found.map((stray) => [stray.service.id, stray])).values()]
}

function toCheckedService(view: ReadView, service: Service): CheckedService {
  if (staysFinished(service)) return { service, isJob: false, slots: [] }
  const mode = effectiveMode(service)
  const tasks = [...view.tasks({ serviceId: service.id })].filter((task) => task.desiredState !== TaskState.REMOVE)
  const slots = [...Map.groupBy(tasks, ({ slot, nodeId }) => slot || nodeId).values()]
  for (const slot of slots) slot.sort(newestFirst)
  if (mode?.$case === 'replicated') {
    // After scaling down, a slot may still have old tasks.
    const rank = (slot: readonly Task[]): number => Number(slot.some(shouldRun))
    return { service, isJob: false, slots: slots.sort((a, b) => rank(b) - rank(a)).slice(0, mode.value.replicas) }
  }
  if (mode?.$case !== 'global') return { service, isJob: true, slots }
  const isEligible = ([task]: readonly Task[]): boolean =>
    ['takes', 'keeps'].includes(eligibility(service, view.get('node', task?.nodeId ?? '')))
  return { service, isJob: false, slots: slots.filter(isEligible) }
}
