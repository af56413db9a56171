/** Handlers for the cluster's problems, and for the targets of alerts. */
import type { RemoveRequest } from '../../../../proto/gen/control.ts'
import {
  TaskState,
  type AlertSettings,
  type AlertTarget,
  type PortConfig,
  type Release,
  type Service,
  type Task,
} from '../../../../proto/gen/objects.ts'
import {
  FaultReport,
  type EndedReleases,
  type ProblemList,
  type ProblemsRequest,
  type SecretValues,
} from '../../../../proto/gen/status.ts'
import { formatOptions, grantsOf, isStackAccount, listMisfits } from '../../../shared/access/index.ts'
import { containerName } from '../../../shared/service-spec/templates.ts'
import type { Clock } from '../../../shared/base/clock.ts'
import { readDate } from '../../../shared/base/dates.ts'
import { formatError, type Faults } from '../../../shared/base/faults.ts'
import { newClusterObjectId } from '../../../shared/base/ids.ts'
import type { Random } from '../../../shared/base/random.ts'
import { ownerOf } from '../../../shared/base/stack-labels.ts'
import {
  Checks,
  describeOpen,
  findProblems,
  formatReminder,
  isUnfinishedJournal,
  listReported,
  toFaultReports,
  type CheckedFault,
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
} from '../../../shared/problems/index.ts'
import { certificateStates } from '../../acme/index.ts'
import { lacksProtection } from '../../access/containment-change.ts'
import { formatPort, isAccepted, listExposedPorts } from '../../http-routes/exposed-ports.ts'
import { listDrains } from '../../forecast/index.ts'
import { listUnreviewedGrants } from '../../access/grant-reviews.ts'
import { findDeployerDomains } from '../../http-routes/http-services.ts'
import { staysFinished } from '../../task-rules/exit-marks.ts'
import { eligibility } from '../../task-rules/eligibility.ts'
import { listUngrantedStops } from '../../task-rules/grants.ts'
import { shouldRun, newestFirst } from '../../task-rules/task-life.ts'
import { findRivalTask, isHeldByProxy, listAwaitedPorts, listRivals } from '../../facts/published-ports.ts'
import type { RaftNode } from '../../raft/contract.ts'
import { findRouteConflicts } from '../../http-routes/route-conflicts.ts'
import { effectiveMode } from '../../facts/service-state.ts'
import type { ReadView, Store } from '../../store/contract.ts'
import { findShadowed } from '../../backup/coverage.ts'
import { computeOverview, toBackupFacts } from '../../backup/index.ts'
import { listSharingServers } from '../../volumes/databases.ts'
import { parseBackupPolicy } from '../../backup/policy.ts'
import { listSplitVolumes } from '../../volumes/directories.ts'
import { listWaitingFailovers } from '../../volumes/failovers.ts'
import { isSpared } from '../../volumes/moves.ts'
import { listOnlyCopies } from '../../volumes/status.ts'
import { listAllCredentials } from '../access/credentials.ts'
import { withAffectedStacks } from './affected-stacks.ts'
import { addTarget, listActiveTargets, listTargets, removeTarget, updateTarget } from './alert-targets.ts'
import { listCrowdedServices } from './crowded-services.ts'
import { listEndedReleases } from './ended-releases.ts'
import { toCheckedFault } from './fault-facts.ts'
import { listJoinedMembers } from './joined-members.ts'
import { listSecretLines } from '../redact.ts'
import { groupActiveTasks, listOffenders, listOrphanedRuns } from '../access/revocation.ts'

interface StatusComponents {
  readonly store: Store
  readonly clock: Clock
  readonly random: Random
  readonly faults: Faults
  readonly raft: Pick<RaftNode, 'status'>
  readonly listGitFacts?: (view: ReadView) => readonly GitFacts[]
  readonly listMissingBuilders?: (view: ReadView) => readonly MissingBuilder[]
  readonly listWaitingStarts?: (view: ReadView) => readonly WaitingStart[]
  readonly listNewerImages?: (view: ReadView) => ProblemList['newerImages']
}

export type StatusHandlers = ReturnType<typeof createStatusHandlers>

export function createStatusHandlers(components: StatusComponents) {
  const { store, clock, random } = components
  const getProblems = async (request: ProblemsRequest): Promise<ProblemList> =>
    store.view((view) => listProblems(view, components, request))
  return {
    getProblems,
    peekProblems: getProblems,
    getAlertSettings: async (): Promise<AlertSettings> => ({ targets: store.view(listTargets) }),
    peekAlertSettings: async (): Promise<AlertSettings> => ({ targets: store.view(listActiveTargets) }),
    peekEndedReleases: async (): Promise<EndedReleases> => ({ releases: store.view(listEndedReleases) }),
    peekSecretValues: async (): Promise<SecretValues> => ({ values: store.view(listSecretLines) }),

    addAlertTarget: (request: AlertTarget): Promise<AlertTarget> =>
      store.update((view) => addTarget(view, request, newClusterObjectId(random), readDate(clock).earliestMs)),
    updateAlertTarget: (request: AlertTarget): Promise<AlertTarget> =>
      store.update((view) => updateTarget(view, request, readDate(clock).earliestMs)),
    async removeAlertTarget({ reference }: RemoveRequest): Promise<object> {
      await store.update((view) => removeTarget(view, reference))
      return {}
    },
  }
}

function findTakenPort(view: ReadView, service: Service): TakenPort | undefined {
  for (const port of listAwaitedPorts(service)) {
    const holder = findPortHolder(view, service, port)
    if (holder !== undefined) return { service, name: formatPort(port), holder }
  }
  return undefined
}

function findPortHolder(view: ReadView, { id }: Service, port: PortConfig): TakenPort['holder'] | undefined {
  const [rival] = listRivals(view, id, port)
  if (rival !== undefined) return { kind: 'service', service: rival }
  if (isHeldByProxy(view, port)) return { kind: 'proxy' }
  const task = findRivalTask(view, id, port)
  const service = task && view.get('service', task.serviceId)
  return service && { kind: 'old-task', service }
}

function listProblems(view: ReadView, components: StatusComponents, request: ProblemsRequest): ProblemList {
  const checks = createChecks(view, components)
  const facts = collectFacts(view, components, request, checks)
  const { hasMajority, nodes, services } = facts
  const notes = {
    maintenance: checks.run('maintenance', () => describeOpen(facts.maintenance)),
    reminder: checks.run('reminders', () => formatReminder(facts)),
    stopped: checks.list('stops', () => listStoppedServices(facts)),
    drains: hasMajority ? checks.list('drains', () => listDrains(view, facts.nowMs)) : [],
    newerImages: checks.list('newer images', () => components.listNewerImages?.(view) ?? []),
  }
  // This comes last, because it also reports the checks that have failed.
  const problems = withAffectedStacks(view, findProblems(facts, checks), checks)
  const stacks = services.map(({ service }) => ownerOf(service.spec?.annotations?.labels))
  const isPartial = checks.faults.some(({ objectType }) => objectType === '')
  return { ...notes, problems, hasMajority, nodes: nodes.size, stacks, isPartial }
}

function findOwnNodeId({ raft }: StatusComponents): string {
  const { members, raftId } = raft.status()
  return members.find((member) => member.raftId === raftId)?.nodeId ?? ''
}

function createChecks(view: ReadView, components: StatusComponents): Checks {
  const { faults } = components
  return new Checks((site, error) => {
    // The fault is logged and counted, but not kept. Each request repeats the check, and reports its own failures.
    faults.record(site, error)
    faults.clear(site)
    const { type = '', id = '' } = site.object ?? {}
    const report = FaultReport.create({ part: site.part, objectType: type, objectId: id, error: formatError(error) })
    const unchecked = type === '' ? [] : [`${type}/${id}`, ...(type === 'node' ? listReported(id) : [])]
    return { ...toCheckedFault(view, report, findOwnNodeId(components)), unchecked, isOfCheck: true }
  })
}

function listFaults(view: ReadView, components: StatusComponents, { reports }: ProblemsRequest): CheckedFault[] {
  const ownNodeId = findOwnNodeId(components)
  // This process knows its faults better than the report of its node, which is older and may be cut.
  const own = toFaultReports(components.faults.list(), true).map((fault) => toCheckedFault(view, fault, ownNodeId))
  const reported = reports.flatMap(({ nodeId, faults, isPartial }) => {
    const unchecked = isPartial === true ? listReported(nodeId) : []
    return faults
      .filter(({ inManager }) => !inManager || nodeId !== ownNodeId)
      .map((fault) => ({ ...toCheckedFault(view, fault, nodeId), unchecked }))
  })
  return [...own, ...reported]
}

function collectFacts(
  view: ReadView,
  components: StatusComponents,
  request: ProblemsRequest,
  checks: Checks,
): StatusFacts {
  const { store, clock, raft } = components
  const { members, leader, raftId } = raft.status()
  // A follower knows only its own connections. It needs none to other followers while it has a leader.
  const isFollowing = leader !== undefined && leader.raftId !== raftId
  const hasIngress = view.cluster()?.http?.enabled === true
  const dateMs = clock.wallMs()
  return {
    ...request,
    // A proxy that is switched off says that it has not started.
    reports: request.reports.map((report) => (hasIngress ? report : { ...report, proxyProblem: '' })),
    nowMs: store.clock.wallMs(),
    dateMs,
    ownNodeId: findOwnNodeId(components),
    hasMajority: leader !== undefined,
    managers: members
      .filter(({ voter }) => voter)
      .map(({ nodeId, reachable }) => ({ nodeId, reachable: reachable || isFollowing })),
    nodes: new Map([...view.list('node')].map((node) => [node.id, node])),
    faults: listFaults(view, components, request),
    ...collectServiceFacts(view, components, checks),
    ...collectDataFacts(view, components, request, checks),
    networks: [...view.list('network')],
    maintenance: view.cluster()?.maintenance,
    unfinishedJournals: checks.list('migrations', () => [...view.list('config')].filter(isUnfinishedJournal)),
    routeConflicts: checks.list('routes', () => findRouteConflicts(view)),
    certificates: hasIngress ? checks.list('certificates', () => certificateStates(view, dateMs)) : [],
    rootCaPem: view.cluster()?.rootCa?.certificatePem,
    keys: checks.list('keys', () => listKeys(view)),
    deployerDomains: checks.run('certificates', () => findDeployerDomains(view)) ?? new Map(),
  }
}

function collectServiceFacts(view: ReadView, components: StatusComponents, checks: Checks) {
  const services = checks.each('service', view.list('service'), (service) => [toCheckedService(view, service)])
  return {
    services,
    waitingStarts: checks.list('stops', () => components.listWaitingStarts?.(view) ?? []),
    ungrantedServiceIds: checks.list('stops', () => listUngrantedStops(view).map(({ id }) => id)),
    crowdedServices: checks.list('spreading', () => listCrowdedServices(view, services)),
    joinedMembers: checks.list('spreading', () => listJoinedMembers(view, services)),
    sparedVolumes: checks.list('spreading', () => [...view.list('volume')].filter((each) => isSpared(view, each))),
    exposedServices: checks.list('containment', () => listExposedServices(view, services)),
    exposedPorts: checks.list('ports', () => listUnacceptedPorts(view)),
    takenPorts: checks.list('ports', () => services.flatMap(({ service }) => findTakenPort(view, service) ?? [])),
    exceedingStacks: checks.list('grants', () => listExceedingStacks(view)),
    orphanedRuns: checks.list('grants', () => describeOrphanedRuns(view)),
    unreviewedGrants: checks.list('grants', () => listUnreviewedGrants(view)),
    releases: checks.list('releases', () => listNewestReleases(view)),
    repositories: checks.list('repositories', () => components.listGitFacts?.(view) ?? []),
    missingBuilders: checks.list('builders', () => components.listMissingBuilders?.(view) ?? []),
  }
}

function collectDataFacts(view: ReadView, { clock }: StatusComponents, request: ProblemsRequest, checks: Checks) {
  const listCopies = () => [...view.list('node')].map((node) => [node.id, listOnlyCopies(view, node)] as const)
  return {
    volumes: [...view.list('volume')],
    onlyCopies: new Map(checks.list('volumes', listCopies)),
    waitingFailovers: checks.list('volumes', () => listWaitingFailovers(view)),
    splitVolumes: checks.list('volumes', () => listSplitVolumes(view)),
    sharingServers: checks.list('volumes', () => listSharingServers(view)),
    strayData: checks.list('volumes', () => listStrayData(view, request)),
    backups: checks.run('backups', () => toBackupFacts(view, computeOverview(view, readDate(clock).latestMs).items)),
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
