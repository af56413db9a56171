/** Starts restores as operations on volumes, and plans the recovery of a restored cluster. Pure. */
import type { DumpReader, RecoveryPlan, StartedRestore, StartRestoreRequest } from '../../../proto/gen/backup.ts'
import {
  NodeRole,
  NodeState,
  PointKind,
  TaskState,
  type DataOrigin,
  type Node,
  type RestorePoint,
  type Service,
  type Volume,
} from '../../../proto/gen/objects.ts'
import {
  authorizeDumpNode,
  authorizeRestore,
  authorizeRestoredVolume,
  type Deployer,
} from '../../shared/access/index.ts'
import {
  alreadyExists,
  failedPrecondition,
  invalidArgument,
  notFound,
  permissionDenied,
} from '../../shared/base/errors.ts'
import { ownerOf } from '../../shared/base/stack-labels.ts'
import { describePasswordChange } from '../../shared/volumes/password-repair.ts'
import { belongsOn, takesTasks } from '../placement/index.ts'
import { volumeKeys, type ReadView, type WriteView } from '../store/index.ts'
import { traitsOf } from '../volumes/drivers.ts'
import { describeMissingRuns } from '../volumes/migrations.ts'
import { GLOBAL_SLOT } from '../volumes/mounts.ts'
import { groupOf } from '../volumes/moves.ts'
import { abortOperation, keptSuffix, newVolume, startOperation, type NewOperation } from '../volumes/operations.ts'
import { meetsPlacement, toCopyOrigin, toRestoredOrigin } from '../volumes/origin.ts'
import { findPasswordChange } from '../volumes/passwords.ts'
import { mayBeUnsaved, UNSAVED } from '../volumes/writers.ts'
import { findDumper, groupVolumes, repositoryOf, usersOf } from './coverage.ts'
import { nameOf } from '../../shared/service-spec/lookups.ts'
import { requireOneMoment } from './one-moment.ts'
import { storedRepository } from './overview.ts'
import { toCopyLabels } from './owner.ts'
import { BACKUP } from './policy.ts'
import { toReader } from './reader.ts'
import { findPointSupplier, authorizePointNode } from './point-trust.ts'

/** A backup or a restore point. */
export interface DataSource {
  readonly kind: NewOperation['kind']
  readonly timeMs: number
  readonly isDump: boolean
  readonly origin: DataOrigin | undefined
  /** The volume as it was captured. */
  readonly original: Volume
  /** Only for a point: the node that has it. */
  readonly node?: Node
}

interface Choice extends DataSource {
  /** The volume whose data is replaced. Undefined if a new one is created. */
  readonly replaced: Volume | undefined
  readonly name: string
  readonly labels: Volume['labels']
}

interface PlacedChoice extends Choice, Pick<Volume, 'suppliedBy'> {
  readonly node: Node
}

const isNodeReady = (node: Node | undefined): node is Node => node?.status?.state === NodeState.READY
const hostnameOf = (node: Node): string => node.description?.hostname ?? node.id

/**
 * Starts one operation, which restores all volumes or none. The reply has the points first.
 *
 * @param node the node that the user has named
 * @throws permission-denied `user-removed`; not-found `no-restore-point`, `no-backup`; invalid-argument
 *   `bad-restore`, `bad-volume-name`; failed-precondition `no-restore-command`, `restore-node`, `failover-first`,
 *   `restore-split`; already-exists `volume-exists`
 */
export function startRestore(
  view: WriteView,
  request: StartRestoreRequest,
  { node: named, newId, nowMs }: { readonly node: Node | undefined; newId(): string; readonly nowMs: number },
): StartedRestore {
  const choices = planRestore(view, request, named)
  const operationId = newId()
  const suffix = keptSuffix(view, choices, 'before-restore', nowMs)
  const volumes = choices.map((choice) => {
    const { replaced, name, node, kind, origin } = choice
    const volumeId = replaced?.id ?? newId()
    const hasData = replaced !== undefined && replaced.dataId !== '' && !replaced.missing
    const fenced = !hasData || !isNodeReady(view.get('node', replaced.nodeId))
    if (hasData && fenced) refuseBeforeFailover(view, replaced)
    if (!request.dryRun) {
      if (replaced) endHopeless(view, volumeId, nowMs)
      else view.create('volume', toNewVolume(volumeId, choice, request))
      const operation = { id: operationId, nodeId: node.id, kind, fenced, startedAtMs: nowMs, user: request.user }
      startOperation(view, [view.get('volume', volumeId) as Volume], { ...operation, keepAs: () => name + suffix })
    }
    return {
      volumeId,
      name,
      hostname: hostnameOf(node),
      undoPoint: !fenced && replaced.origin?.disposable === false ? suffix.slice(1) : '',
      timeMs: choice.timeMs,
      keptAs: fenced ? '' : name + suffix,
      stack: ownerOf(choice.labels),
      release: origin?.release ?? 0,
      warning: request.asName === '' ? describeRisk(view, choice, nowMs) : '',
    }
  })
  return { operationId, hostname: volumes[0]?.hostname ?? '', volumes }
}

function describeRisk(view: ReadView, choice: Choice, nowMs: number): string {
  const { replaced } = choice
  if (replaced && !isSurelySaved(choice) && mayBeUnsaved(view, replaced)) return UNSAVED
  const change = replaced && findPasswordChange(view, replaced, choice.origin)
  const risks = [
    describeOtherVersion(choice) || describeOlderSchema(view, choice, nowMs),
    change && describePasswordChange(change),
  ]
  return risks.filter(Boolean).join('\n')
}

/** Returns true if a Redis on this data had stopped, or was made to save. */
function isSurelySaved({ kind, isDump }: DataSource): boolean {
  if (kind.$case === 'restore') return isDump || kind.value.backup?.unsaved === ''
  return kind.$case === 'point' && kind.value.kind !== PointKind.PERIODIC && kind.value.kind !== PointKind.RELEASE
}

/** Only a point knows the version of its files. */
function describeOtherVersion({ name, kind, original, replaced }: Choice): string {
  const restored = Number(original.database?.version)
  const current = Number(replaced?.database?.version)
  if (kind.$case !== 'point' || !restored || !current || restored === current) return ''
  const problem = `this data of ${name} is from PostgreSQL ${restored}, so the server of version ${current} cannot start on it`
  return `${problem}. "essaim stack rollback --data" takes the server back too`
}

function describeOlderSchema(view: ReadView, { replaced, original, origin, kind }: Choice, nowMs: number): string {
  const current = replaced?.origin ?? origin
  if (current === undefined) return ''
  const restored = toRestoredOrigin(current, { kind, startedAtMs: nowMs })
  return describeMissingRuns(view, { ...(replaced ?? original), origin: restored })
}

function toNewVolume(id: string, choice: PlacedChoice, { asName }: StartRestoreRequest): Volume {
  const { name, labels, original, origin, node, suppliedBy } = choice
  // `missing` keeps the node from creating it empty.
  const volume = { ...newVolume({ id, name, labels, driver: original.driver }, node), missing: true, suppliedBy }
  return asName === '' ? { ...volume, claims: original.claims, origin } : { ...volume, origin: toCopyOrigin(origin) }
}

/** Returns the points of a request, and then its backups. @throws as `startRestore` */
export function listSources(view: ReadView, request: StartRestoreRequest, named?: Node): readonly DataSource[] {
  const repositories = [...new Set(request.repositories)]
  const deployer = findRestorer(view, request)
  const stored = [...request.points, ...repositories.map((id) => storedRepository(view, id))]
  if (deployer) for (const { volume } of stored) authorizeRestoredVolume(deployer, volume)
  return [
    ...request.points.map((point) => toPointSource(view, point, named)),
    ...repositories.map((repository) => findBackup(view, repository, request)),
  ]
}

function planRestore(view: ReadView, request: StartRestoreRequest, named: Node | undefined): readonly PlacedChoice[] {
  const deployer = findRestorer(view, request)
  const sources = listSources(view, request, named)
  const choices = sources.map((source) => choose(view, source, request, source.node ?? named))
  if (deployer) for (const choice of choices) authorizeRestore(deployer, { ...choice, isNew: request.asName !== '' })
  if (deployer) for (const choice of choices) authorizePointNode(view, deployer, choice)
  if (request.asName !== '') checkNewName(view, request.asName, choices.length)
  if (request.checksCompanions) requireOneMoment(view, choices, request.keep)
  const backups = choices.filter(({ node }) => node === undefined)
  const placed = choices.map((choice) => ({
    ...choice,
    node: choice.node ?? named ?? chooseNode(view, backups),
    suppliedBy: findPointSupplier(view, choice),
  }))
  for (const choice of placed) {
    const { node, labels, isDump } = choice
    const here = placed.filter((other) => other.node.id === node.id)
    const obstacle = isNodeReady(node)
      ? (obstacleOn(view, node, here) ?? findSeparation(view, choice, here))
      : 'it is not ready'
    if (obstacle !== undefined)
      throw failedPrecondition('restore-node', `cannot restore to node ${hostnameOf(node)}: ${obstacle}`)
    if (deployer && isDump) authorizeDumpNode(deployer, labels, node)
  }
  return placed
}

/** A point on an earlier owner takes the volume back to that node. The other volumes of its tasks must come along. */
function findSeparation(
  view: ReadView,
  { kind, replaced, node }: PlacedChoice,
  here: readonly Choice[],
): string | undefined {
  if (kind.$case !== 'point' || replaced === undefined || replaced.nodeId === node.id) return undefined
  const left = groupOf(view, replaced).volumes.find(({ id }) => here.every((choice) => choice.replaced?.id !== id))
  if (left === undefined) return undefined
  const fix = `run "essaim volume move ${replaced.name} ${hostnameOf(node)}" first, or restore with --as NAME`
  return `it has the restore point, but the tasks also need volume ${left.name} on node ${left.hostname}; ${fix}`
}

function toPointSource(view: ReadView, point: RestorePoint, named: Node | undefined): DataSource {
  const { id, timeMs, volume: original } = point
  const node = view.get('node', point.nodeId)
  if (original === undefined || node === undefined)
    throw notFound('no-restore-point', `the node that had the restore point ${id} was removed`)
  // The node has described the point, and could aim it at any volume.
  if ((view.get('volume', original.id) ?? original).name !== original.name || traitsOf(original.driver) === undefined)
    throw invalidArgument('bad-restore', `the restore point ${id} does not belong to volume ${original.name}`)
  if (named !== undefined && named.id !== node.id)
    throw invalidArgument(
      'bad-restore',
      `the restore point ${id} can be restored only on its node, ${hostnameOf(node)}`,
    )
  return { kind: { $case: 'point', value: point }, timeMs, isDump: false, origin: original.origin, original, node }
}

function findRestorer(view: ReadView, { deployerId }: StartRestoreRequest): Deployer | undefined {
  if (deployerId === undefined) return undefined
  const user = view.get('user', deployerId)
  if (user === undefined) throw permissionDenied('user-removed', 'the user was removed')
  return { user, facts: view, images: [] }
}

/**
 * The unreachable owner of a replicated volume may still have a lease and serve clients. Only a failover waits for it.
 *
 * @throws failed-precondition `failover-first` if a node that is ready and not excluded has a copy
 */
function refuseBeforeFailover(view: ReadView, { id, name, hostname, replication }: Volume): void {
  if (!replication?.copies.some(({ nodeId, excluded }) => !excluded && isNodeReady(view.get('node', nodeId)))) return
  throw failedPrecondition(
    'failover-first',
    `node ${hostname} cannot be reached, and may still serve volume ${name}; let a copy take over first ` +
      `(essaim volume failover ${id} NODE), or restore under another name with --as`,
  )
}

/**
 * Ends an operation that waits for a lost node. A restored cluster has such operations, until it has marked the old
 * nodes as down.
 */
function endHopeless(view: WriteView, volumeId: string, nowMs: number): void {
  const { operation, nodeId = '' } = view.get('volume', volumeId) ?? {}
  if (operation === undefined) return
  const needed = operation.fenced ? [operation.nodeId] : [operation.nodeId, nodeId]
  if (!needed.every((id) => isNodeReady(view.get('node', id))))
    abortOperation(view, operation.id, 'a backup is restored instead', nowMs, true)
}

function findBackup(view: ReadView, repository: string, { atMs, snapshotIds }: StartRestoreRequest): DataSource {
  const { volume: original, backups } = storedRepository(view, repository)
  const requestedId = snapshotIds[repository]
  const backup = backups.findLast(({ timeMs, snapshotId }) =>
    requestedId === undefined ? atMs === 0 || timeMs <= atMs : snapshotId === requestedId,
  )
  if (original === undefined || backup === undefined) {
    const oldest = backups[0] ? ` that old; the oldest is from ${new Date(backups[0].timeMs).toISOString()}` : ''
    const name = (original ?? view.get('volume', repository.replace(/^volume-/, '')))?.name ?? repository
    throw notFound('no-backup', `volume ${name} has no backup${oldest}`)
  }
  const { timeMs, dump: isDump, origin } = backup
  return { kind: { $case: 'restore', value: { repository, backup } }, timeMs, isDump, origin, original }
}

function choose(
  view: ReadView,
  source: DataSource,
  { asName, stack }: StartRestoreRequest,
  node: Node | undefined,
): Choice {
  const { original } = source
  const replaced = view.get('volume', original.id) ?? findSuccessor(view, original, node)
  if (source.isDump && !findDumper(usersOf(view, replaced ?? original))) {
    const need = `a service that mounts it and has the label ${BACKUP}.restore`
    throw failedPrecondition('no-restore-command', `this backup of ${original.name} is a dump, which needs ${need}`)
  }
  if (asName !== '')
    return {
      ...source,
      name: asName,
      labels: toCopyLabels(view, original, { name: asName, stack }),
      replaced: undefined,
    }
  if (stack !== '') throw invalidArgument('bad-restore', 'only a new volume can be given to a stack: add --as NAME')
  return { ...source, name: original.name, labels: original.labels, replaced }
}

/** Returns the volume that has taken the place of a removed one. */
function findSuccessor(view: ReadView, original: Volume, node: Node | undefined): Volume | undefined {
  // The tasks of a global service share one slot number, and each node has other data.
  if (original.claims.some(({ slots }) => slots.includes(GLOBAL_SLOT)))
    return view
      .byName('volume', original.name)
      .find(
        ({ name, nodeId, hostname }) =>
          name === original.name && (node ? nodeId === node.id : hostname === original.hostname),
      )
  const [group = []] = groupVolumes(
    [original, ...view.byName('volume', original.name)].map((volume) => ({ ...volume, nodeId: '' })),
  )
  return view.get('volume', group[1]?.id ?? '')
}

function checkNewName(view: ReadView, name: string, count: number): void {
  if (count !== 1) throw invalidArgument('bad-restore', 'a new name can be given to one volume only')
  if (!/^[a-zA-Z0-9][\w.-]{1,200}$/.test(name))
    throw invalidArgument('bad-volume-name', `invalid volume name "${name}": use letters, digits, "_", "." and "-"`)
  if (view.byName('volume', name).length > 0) throw alreadyExists('volume-exists', `a volume named ${name} exists`)
}

function obstacleOn(view: ReadView, node: Node, choices: readonly Choice[]): string | undefined {
  const others = view.byName('volume', volumeKeys.node(node.id))
  const taken = choices.find(
    (choice) =>
      others.some(({ id, name }) => name === choice.name && id !== choice.replaced?.id) ||
      choices.some((other) => other !== choice && other.name === choice.name),
  )
  return taken && `it would have two volumes named ${taken.name}`
}

/**
 * Prefers the node that has the volume or the other volumes of its task, then a node that meets the constraints. If
 * none does, the data waits on a manager, which can read every backup anyway.
 */
function chooseNode(view: ReadView, choices: readonly Choice[]): Node {
  const volumes = choices.map(({ original, replaced }) => replaced ?? view.get('volume', original.id) ?? original)
  const users = volumes.flatMap((volume) => usersOf(view, volume))
  const siblings = users.flatMap(({ service, slots }) =>
    view
      .byName('volume', volumeKeys.service(nameOf(service)))
      .filter(({ claims }) =>
        claims.some(
          (claim) => claim.serviceName === nameOf(service) && claim.slots.some((slot) => slots.includes(slot)),
        ),
      ),
  )
  const owns = (node: Node, some: readonly Volume[]): boolean => some.some(({ nodeId }) => nodeId === node.id)
  const origins = choices.map(({ replaced, origin }) => replaced?.origin ?? origin)
  const fits = (node: Node): boolean =>
    users.length > 0
      ? users.every(({ service }) => belongsOn(service.spec?.task, node))
      : origins.every((origin) => meetsPlacement(origin, node))
  const rank = (node: Node): number =>
    [owns(node, volumes), owns(node, siblings), fits(node), takesTasks(node)].reduce(
      (sum, passes) => 2 * sum + Number(passes),
      0,
    )
  const load = (node: Node): number => view.byName('volume', volumeKeys.node(node.id)).length
  const [best] = [...view.list('node')]
    .filter((node) => isNodeReady(node) && obstacleOn(view, node, choices) === undefined)
    .filter((node) => fits(node) || owns(node, [...volumes, ...siblings]) || node.role === NodeRole.MANAGER)
    .sort((left, right) => rank(right) - rank(left) || load(left) - load(right))
  if (best) return best
  const names = choices.map(({ name }) => name).join(', ')
  throw failedPrecondition(
    'restore-node',
    `every ready node has another volume named ${names}, or does not meet its constraints; add a node, or name one with --node`,
  )
}

/** Returns a volume, or the copy that a task of `stack run --at` is filling. The id of that is `TASK:TARGET`. */
export function findRestoredVolume(view: ReadView, id: string): Volume | undefined {
  const task = view.get('task', id.replace(/:.*/s, ''))
  // The scheduler checks first that the node may have the task.
  const copies = task?.status && task.status.state >= TaskState.ASSIGNED ? task.oneOff?.earlier?.volumes : undefined
  return view.get('volume', id) ?? Object.values(copies ?? {}).find((copy) => copy.id === id)
}

/** Returns what a node needs to run the service's restore command on the dump that it restores into the volume. */
export function findDumpReader(view: ReadView, volume: Volume): DumpReader | undefined {
  const kind = volume.operation?.kind
  if (kind?.$case !== 'restore' || kind.value.backup?.dump !== true) return undefined
  const original = storedRepository(view, kind.value.repository).volume ?? volume
  const dumper = findDumper(usersOf(view, volume)) ?? findDumper(usersOf(view, original))
  const { id = '', nodeId = '' } = volume.operation ?? {}
  return dumper && toReader(view, dumper, { id, nodeId }, volume)
}

export function planRecovery(view: ReadView): RecoveryPlan {
  const lost = [...view.list('volume')].filter(
    ({ nodeId, removing }) => !removing && !isNodeReady(view.get('node', nodeId)),
  )
  const hasBackup = ({ id }: Volume): boolean => storedRepository(view, repositoryOf(id)).backups.length > 0
  // The volume of a global service belongs to its node, and is not needed without it.
  const isNeeded = (volume: Volume): boolean => usersOf(view, volume).some(({ slots }) => !slots.includes(GLOBAL_SLOT))
  const needed = lost.filter(isNeeded)
  const ready = [...view.list('node')].filter(isNodeReady)
  return {
    groups: groupVolumes(needed.filter(hasBackup)).map((group) => ({
      repositories: group.map(({ id }) => repositoryOf(id)),
    })),
    withoutBackup: needed.filter((volume) => !hasBackup(volume)).map(({ name, hostname }) => `${name}@${hostname}`),
    olderSchemas: [...view.list('volume')].flatMap((volume) => describeMissingRuns(view, volume) || []),
    unmetConstraints: [...view.list('service')]
      .filter(({ spec }) => !ready.some((node) => belongsOn(spec?.task, node)))
      .map(describeConstraints),
  }
}

function describeConstraints(service: Service): string {
  const { constraints = [] } = service.spec?.task?.placement ?? {}
  const what =
    constraints.length > 0 ? `meets the constraints ${constraints.join(', ')}` : 'has the platform or plugins'
  return `no node ${what} of service ${nameOf(service)}`
}
