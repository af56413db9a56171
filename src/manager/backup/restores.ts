/** Starts restores as operations on volumes, and plans the recovery of a restored cluster. Pure. */
import type { DumpReader, RecoveryPlan, StartedRestore, StartRestoreRequest } from '../../../proto/gen/backup.ts'
import { NodeState, type Backup, type Node, type Service, type Volume } from '../../../proto/gen/objects.ts'
import { judgeDumpNode, judgeRestore, judgeRestoredVolume, type Deployer } from '../../shared/access/index.ts'
import {
  alreadyExists,
  failedPrecondition,
  invalidArgument,
  notFound,
  permissionDenied,
} from '../../shared/base/errors.ts'
import { ownerOf } from '../../shared/base/stack-labels.ts'
import { belongsOn, takesTasks } from '../placement/index.ts'
import { volumeKeys, type ReadView, type WriteView } from '../store/index.ts'
import { GLOBAL_SLOT } from '../volumes/mounts.ts'
import { abortOperation, newVolume, startOperation } from '../volumes/operations.ts'
import { findDumper, groupVolumes, nameOf, repositoryOf, usersOf } from './coverage.ts'
import { storedRepository } from './overview.ts'
import { toCopyLabels } from './owner.ts'
import { BACKUP } from './policy.ts'
import { toReader } from './reader.ts'

interface Choice {
  readonly repository: string
  readonly backup: Backup
  /** The volume as it was backed up. */
  readonly original: Volume
  /** The volume whose data is replaced. Undefined if a new one is created. */
  readonly replaced: Volume | undefined
  readonly name: string
  readonly labels: Volume['labels']
}

const isReady = (node: Node | undefined): node is Node => node?.status?.state === NodeState.READY
const hostnameOf = (node: Node): string => node.description?.hostname ?? node.id

/** @param node the node that the user has named */
export function startRestore(
  view: WriteView,
  request: StartRestoreRequest,
  { node: named, newId, nowMs }: { readonly node: Node | undefined; newId(): string; readonly nowMs: number },
): StartedRestore {
  const repositories = [...new Set(request.repositories)]
  const deployer = findRestorer(view, request)
  if (deployer) for (const id of repositories) judgeRestoredVolume(deployer, storedRepository(view, id).volume)
  if (request.asName === '') for (const repository of repositories) endHopeless(view, repository, nowMs)
  const choices = repositories.map((repository) => choose(view, repository, request, named))
  if (deployer) for (const choice of choices) judgeRestore(deployer, { ...choice, isNew: request.asName !== '' })
  if (request.asName !== '') checkNewName(view, request.asName, choices.length)
  const node = named ?? chooseNode(view, choices)
  const obstacle = isReady(node) ? obstacleOn(view, node, choices) : 'it is not ready'
  if (obstacle !== undefined)
    throw failedPrecondition('restore-node', `cannot restore to node ${hostnameOf(node)}: ${obstacle}`)
  for (const { backup, labels } of choices) if (deployer && backup.dump) judgeDumpNode(deployer, labels, node)
  const operationId = newId()
  const suffix = `.before-restore-${new Date(nowMs).toISOString().slice(0, 19).replace(/[-:]/g, '')}`
  const volumes = choices.map(({ repository, backup, original, replaced, name, labels }) => {
    const id = replaced?.id ?? newId()
    const claims = request.asName === '' ? original.claims : []
    // `missing` keeps the node from creating it empty.
    if (!replaced)
      view.create('volume', {
        ...newVolume({ id, name, labels, driver: original.driver }, node),
        claims,
        missing: true,
      })
    const hasData = replaced !== undefined && replaced.secretHash !== '' && !replaced.missing
    const fenced = !hasData || !isReady(view.get('node', replaced.nodeId))
    if (hasData && fenced) refuseBeforeFailover(view, replaced)
    const kind = { $case: 'restore', value: { repository, backup } } as const
    const operation = {
      id: operationId,
      nodeId: node.id,
      kind,
      fenced,
      startedAtMs: nowMs,
      keepAs: () => name + suffix,
    }
    startOperation(view, [view.get('volume', id) ?? original], operation)
    return { volumeId: id, name, timeMs: backup.timeMs, keptAs: fenced ? '' : name + suffix, stack: ownerOf(labels) }
  })
  return { operationId, hostname: hostnameOf(node), volumes }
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
 * @throws failed-precondition `failover-first` if a node that is ready has a copy
 */
function refuseBeforeFailover(view: ReadView, { id, name, hostname, replication }: Volume): void {
  if (!replication?.copies.some(({ nodeId }) => isReady(view.get('node', nodeId)))) return
  throw failedPrecondition(
    'failover-first',
    `node ${hostname} cannot be reached, and may still serve volume ${name}; let a copy take over first ` +
      `(essaim volume failover ${id} NODE), or restore under another name with --as`,
  )
}

/**
 * Ends an operation that waits for a lost node. A restored cluster has such operations, until it has marked the old nodes
 * as down.
 */
function endHopeless(view: WriteView, repository: string, nowMs: number): void {
  const { operation, nodeId = '' } = view.get('volume', storedRepository(view, repository).volume?.id ?? '') ?? {}
  if (operation === undefined) return
  const needed = operation.fenced ? [operation.nodeId] : [operation.nodeId, nodeId]
  if (!needed.every((id) => isReady(view.get('node', id))))
    abortOperation(view, operation.id, 'a backup is restored instead', nowMs, true)
}

function choose(
  view: ReadView,
  repository: string,
  { atMs, asName, stack }: StartRestoreRequest,
  node: Node | undefined,
): Choice {
  const { volume: original, backups } = storedRepository(view, repository)
  const backup = backups.findLast(({ timeMs }) => atMs === 0 || timeMs <= atMs)
  if (original === undefined || backup === undefined) {
    const oldest = backups[0] ? ` that old; the oldest is from ${new Date(backups[0].timeMs).toISOString()}` : ''
    const name = (original ?? view.get('volume', repository.replace(/^volume-/, '')))?.name ?? repository
    throw notFound('no-backup', `volume ${name} has no backup${oldest}`)
  }
  const replaced = view.get('volume', original.id) ?? findSuccessor(view, original, node)
  if (backup.dump && !findDumper(usersOf(view, replaced ?? original))) {
    const need = `a service that mounts it and has the label ${BACKUP}.restore`
    throw failedPrecondition('no-restore-command', `this backup of ${original.name} is a dump, which needs ${need}`)
  }
  const chosen = { repository, backup, original }
  if (asName !== '')
    return {
      ...chosen,
      name: asName,
      labels: toCopyLabels(view, original, { name: asName, stack }),
      replaced: undefined,
    }
  if (stack !== '') throw invalidArgument('bad-restore', 'only a new volume can be given to a stack: add --as NAME')
  return { ...chosen, name: original.name, labels: original.labels, replaced }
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

/** Prefers the node that has the volume or the other volumes of its task, then one that meets the constraints. */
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
  const rank = (node: Node): number =>
    [
      owns(node, volumes),
      owns(node, siblings),
      users.every(({ service }) => belongsOn(service.spec?.task, node)),
      takesTasks(node),
    ].reduce((sum, passes) => 2 * sum + Number(passes), 0)
  const load = (node: Node): number => view.byName('volume', volumeKeys.node(node.id)).length
  const [best] = [...view.list('node')]
    .filter((node) => isReady(node) && obstacleOn(view, node, choices) === undefined)
    .sort((left, right) => rank(right) - rank(left) || load(left) - load(right))
  if (best) return best
  const names = choices.map(({ name }) => name).join(', ')
  throw failedPrecondition('restore-node', `every ready node has another volume named ${names}; add a node`)
}

/** Returns what a node needs to run the service's restore command on the dump that it restores into the volume. */
export function findDumpReader(view: ReadView, volume: Volume): DumpReader | undefined {
  const kind = volume.operation?.kind
  if (kind?.$case !== 'restore' || kind.value.backup?.dump !== true) return undefined
  const original = storedRepository(view, kind.value.repository).volume ?? volume
  const dumper = findDumper(usersOf(view, volume)) ?? findDumper(usersOf(view, original))
  const { id = '', nodeId = '' } = volume.operation ?? {}
  return dumper && toReader(view, dumper, { id, nodeId })
}

export function planRecovery(view: ReadView): RecoveryPlan {
  const lost = [...view.list('volume')].filter(
    ({ nodeId, removing }) => !removing && !isReady(view.get('node', nodeId)),
  )
  const hasBackup = ({ id }: Volume): boolean => storedRepository(view, repositoryOf(id)).backups.length > 0
  // The volume of a global service belongs to its node, and is not needed without it.
  const isNeeded = (volume: Volume): boolean => usersOf(view, volume).some(({ slots }) => !slots.includes(GLOBAL_SLOT))
  const needed = lost.filter(isNeeded)
  const ready = [...view.list('node')].filter(isReady)
  return {
    groups: groupVolumes(needed.filter(hasBackup)).map((group) => ({
      repositories: group.map(({ id }) => repositoryOf(id)),
    })),
    withoutBackup: needed.filter((volume) => !hasBackup(volume)).map(({ name, hostname }) => `${name}@${hostname}`),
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
