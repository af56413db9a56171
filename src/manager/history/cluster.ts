/** Describes the changes of nodes, volumes, backups and certificates. Pure. */
import { NodeAvailability, NodeRole, NodeState, TaskState, type Node } from '../../../proto/gen/objects.ts'
import type { HistoryEvent, HistoryLevel } from '../../shared/api-types/history.ts'
import { ownerOf } from '../../shared/base/stack-labels.ts'
import { CONDITIONS, hasCondition, listConditions } from '../../shared/causes/conditions.ts'
import { HEARTBEAT_FAILURE, type NetworkProblem, listNetworkProblems } from '../../shared/causes/nodes.ts'
import type { Change, ReadView } from '../store/index.ts'

/** For one change of a node. A hostile worker can report 100,000, and the leader describes them while it commits. */
const MAX_NETWORK_PROBLEMS = 10

type Sentence = readonly [level: HistoryLevel, text: string, user?: string | undefined]

const toEvents = (
  sentences: Iterable<Sentence>,
  about: Omit<HistoryEvent, 'Level' | 'Text'>,
): readonly HistoryEvent[] =>
  [...sentences].map(([Level, Text, User]) => ({ ...about, Level, Text, ...(User && { User }) }))

export function describeNode({ type, object, previous }: Change<'node'>, view: ReadView): readonly HistoryEvent[] {
  const name = object.description?.hostname
  // A node tells its name when it first connects.
  if (name === undefined) return []
  const about = { Kind: 'node', Node: name } as const
  if (type === 'remove') return toEvents([['info', `The node ${name} was removed`]], about)
  if (previous?.description === undefined) return toEvents([['info', `The node ${name} joined`]], about)
  const sentences = [
    ...describeNodeState(previous, object, view),
    ...describeConditions(previous, object),
    ...describeNodeHealth(previous, object, view),
  ]
  return toEvents(
    sentences.map(([level, text, user]) => [level, `The node ${name} ${text}`, user]),
    about,
  )
}

const AVAILABILITIES = {
  [NodeAvailability.ACTIVE]: 'was activated',
  [NodeAvailability.PAUSE]: 'was paused',
  [NodeAvailability.DRAIN]: 'was drained',
}

const isRebooting = (view: ReadView, id: string): boolean =>
  view.cluster()?.maintenance?.members.some(({ nodeId, state }) => nodeId === id && state === 'rebooting') === true

function* describeNodeState(
  before: Node,
  { id, status, spec, role, changedBy }: Node,
  view: ReadView,
): Generator<Sentence> {
  const [wasDown, isDown] = [before.status, status].map((each) => each?.state === NodeState.DOWN)
  if (isDown && !wasDown && before.plannedReboot && isRebooting(view, id))
    yield ['info', 'is away for a planned reboot']
  else if (isDown && !wasDown && before.description?.shutdown) yield ['info', 'was shut down']
  else if (isDown && !wasDown) {
    const count = [...view.tasks({ nodeId: id })].filter((task) => task.status?.state === TaskState.RUNNING).length
    const reason = status?.message === HEARTBEAT_FAILURE ? 'it stopped sending heartbeats' : status?.message
    yield ['error', `went down with ${count} running ${count === 1 ? 'task' : 'tasks'}: ${reason}`]
  }
  if (wasDown && status?.state === NodeState.READY) yield ['info', 'came back']
  if (status?.restartGraceMs && !before.status?.restartGraceMs) yield ['info', 'announced a restart']
  if (spec && spec.availability !== before.spec?.availability)
    yield ['info', AVAILABILITIES[spec.availability], changedBy]
  if (role !== before.role) yield ['info', `became a ${role === NodeRole.MANAGER ? 'manager' : 'worker'}`]
}

function* describeConditions(before: Node, after: Node): Generator<Sentence> {
  for (const { kind } of listConditions(after)) if (!hasCondition(before, kind)) yield ['error', CONDITIONS[kind].text]
  for (const { kind } of listConditions(before))
    if (!hasCondition(after, kind)) yield ['info', CONDITIONS[kind].clearedText]
}

function* describeNodeHealth(
  { description: before }: Node,
  { description: after }: Node,
  view: ReadView,
): Generator<Sentence> {
  if (before === undefined || after === undefined) return
  const known = new Set(before.networkProblems)
  for (const problem of after.networkProblems.filter((each) => !known.has(each)).slice(0, MAX_NETWORK_PROBLEMS))
    yield ['warning', `reports: ${problem}`]
  // A node stops probing a peer that is down or was removed, without having reached it.
  const isAboutReadyNode = ({ hostname: name }: NetworkProblem): boolean => {
    const isIt = ({ description, status }: Node): boolean =>
      description?.hostname === name && status?.state === NodeState.READY
    return name === undefined || [...view.list('node')].some(isIt)
  }
  if (
    after.networkProblems.length === 0 &&
    listNetworkProblems(before).slice(0, MAX_NETWORK_PROBLEMS).some(isAboutReadyNode)
  )
    yield ['info', 'reaches the other nodes again']
  if (after.engine && after.engine.version !== before.engine?.version)
    yield ['info', `now runs version ${after.engine.version}`]
}

export function describeVolume({ type, object: volume, previous }: Change<'volume'>): readonly HistoryEvent[] {
  const { name, hostname, labels, epoch, missing, failures, replication } = volume
  const sentences: Sentence[] = type === 'remove' ? [['info', `The volume ${name} was removed from ${hostname}`]] : []
  if (type === 'update' && previous !== undefined) {
    const operation = epoch === previous.epoch ? undefined : previous.operation?.kind?.$case
    const results = {
      move: ['info', `The volume ${name} moved from ${previous.hostname} to ${hostname}`],
      restore: ['warning', `The volume ${name} was restored from a backup, on ${hostname}`],
      point: ['warning', `The volume ${name} was restored from a restore point, on ${hostname}`],
      copy: ['info', `The volume ${name} was filled with a copy of another stack's data`],
      upgrade: ['info', `The database in the volume ${name} got a new major version`],
      convert: ['info', `The volume ${name} got the driver ${volume.driver?.name || 'local'}`],
      takeover: ['warning', `The volume ${name} ${replication?.takeover?.message ?? `failed over to ${hostname}`}`],
    } as const
    if (operation !== undefined) sentences.push([...results[operation], previous.operation?.user])
    else if (previous.setBack && epoch !== previous.epoch)
      sentences.push(['warning', `The volume ${name} continues with the older data on ${hostname}`])
    if (volume.setBack && !previous.setBack)
      sentences.push(['error', `The volume ${name} has older data, because the disk of ${hostname} was set back`])
    else if (missing && !previous.missing) sentences.push(['error', `The data of the volume ${name} is missing`])
    for (const { operationId, reason, cancelled } of failures)
      if (!cancelled && !previous.failures.some((known) => known.operationId === operationId))
        sentences.push(['error', `An operation on the volume ${name} failed: ${reason}`])
  }
  return toEvents(sentences, { Kind: 'volume', Volume: name, Node: hostname, Stack: ownerOf(labels) })
}

export function describeBackups({ type, object, previous }: Change<'backupRepository'>): readonly HistoryEvent[] {
  if (type === 'remove') return []
  const { id, volume, failure, damage, backups, test } = object
  const what = volume ? `the volume ${volume.name}` : id === 'cluster' ? "the cluster's state" : id
  const sentences: Sentence[] = []
  if (failure && failure.atMs !== previous?.failure?.atMs)
    sentences.push(['error', `The backup of ${what} failed: ${failure.reason}`])
  if (damage !== '' && damage !== previous?.damage)
    sentences.push(['error', `The backups of ${what} are corrupt: ${damage}`])
  if ((backups.at(-1)?.timeMs ?? 0) > (previous?.backups.at(-1)?.timeMs ?? 0))
    sentences.push(['info', `A backup of ${what} was saved`])
  if (test && test.atMs !== previous?.test?.atMs)
    sentences.push(
      test.error === ''
        ? ['info', `The backup of ${what} passed its restore test`]
        : ['error', `The backup of ${what} failed its restore test: ${test.error}`],
    )
  return toEvents(sentences, {
    Kind: 'backup',
    ...(volume && { Volume: volume.name, Stack: ownerOf(volume.labels) }),
  })
}

export function describeCertificate({ type, object, previous }: Change<'acmeCertificate'>): readonly HistoryEvent[] {
  if (type === 'remove') return []
  const { id, issued, failure } = object
  const sentences: Sentence[] = []
  if (issued && issued.receivedAtMs !== previous?.issued?.receivedAtMs)
    sentences.push(['info', `The certificate for ${id} was ${previous?.issued ? 'renewed' : 'issued'}`])
  if (failure && failure.atMs !== previous?.failure?.atMs)
    sentences.push(['error', `The order of a certificate for ${id} failed: ${failure.reason}`])
  return toEvents(sentences, { Kind: 'certificate' })
}
