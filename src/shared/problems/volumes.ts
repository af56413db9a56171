/** Finds problems of the volumes that services need. */
import { NodeAvailability, type Task, type Volume } from '../../../proto/gen/objects.ts'
import type { NodeReport } from '../../../proto/gen/status.ts'
import { findNameBeforeLoss } from '../volumes/lost-volumes.ts'
import { formatStrayData, NO_FAILOVER } from '../volumes/volume-notices.ts'
import { SHARED_LABEL } from '../service-spec/databases.ts'
import type { Checks } from './checks.ts'
import { listConditionCauses } from './conditions.ts'
import type { StatusFacts } from './facts.ts'
import { createFinding, formatCount, toServiceSubject, toVolumeSubject, type ProblemFinding } from './finding.ts'

const DAY_MS = 24 * 3_600_000

export function findVolumeProblems(facts: StatusFacts, checks: Checks): readonly ProblemFinding[] {
  const inUse = facts.volumes.filter(
    ({ needed, removing, operation }) => needed && !removing && operation === undefined,
  )
  const ofVolumes = checks.each('volume', inUse, (volume) => [findVolumeProblem(facts, volume) ?? []].flat())
  return [
    ...ofVolumes,
    ...facts.volumes.flatMap(toLostVolume),
    ...facts.sharingServers.flatMap((tasks) => toSharedDatabase(facts, tasks)),
    ...facts.reports.flatMap((report) => findMissingPoints(facts, report)),
    ...facts.strayData.map(toStrayData),
    ...(facts.splitVolumes ?? []).flatMap(toSplitVolume),
  ]
}

/** A node can report only the volumes that it owns. */
function findMissingPoints({ volumes }: StatusFacts, { nodeId, missingPoints }: NodeReport): readonly ProblemFinding[] {
  return missingPoints.flatMap(({ volumeId, forMs, reason }) => {
    const volume = volumes.find((each) => each.id === volumeId && each.nodeId === nodeId)
    if (volume === undefined) return []
    return createFinding('points-missing', `points/${volume.id}`, {
      subject: toVolumeSubject(volume),
      message: `Volume ${volume.name} has got no restore point for ${formatCount(Math.floor(forMs / DAY_MS), 'day')}`,
      detail: reason,
      advice:
        `Make one with "essaim volume point create ${volume.name}". The driver "replicated" needs no copies; ` +
        'the label essaim.restore-points=off ends the attempts',
      causes: [`disk/${nodeId}`],
    })
  })
}

/** A service that mounts such a volume shows that the user knows of it. */
function toLostVolume(volume: Volume): readonly ProblemFinding[] {
  const { id, name, hostname, needed, removing } = volume
  const original = findNameBeforeLoss(name)
  if (original === undefined || needed || removing) return []
  return [
    createFinding('volume', `lost/${id}`, {
      subject: toVolumeSubject(volume),
      message: `Volume ${name} has the data that ${original} had on a node that was lost, and no service uses it`,
      advice: `Copy what you need from it on ${hostname}, and run "essaim volume rm ${name}"`,
    }),
  ]
}

function toSplitVolume(volumes: readonly Volume[]): readonly ProblemFinding[] {
  const [first] = volumes
  if (first === undefined) return []
  const hostnames = volumes.map(({ hostname }) => hostname).sort()
  return [
    createFinding('volume', `split/${first.name}`, {
      subject: toVolumeSubject(first),
      message: `Volume ${first.name} is a separate directory on ${hostnames.join(' and ')}, so its tasks do not see each other's files`,
      advice:
        'Copy the files into the first replica with "essaim cp", and scale down to that one; ' +
        'if each node should have its own files, say so with max_replicas_per_node',
    }),
  ]
}

function toStrayData({ service, ...stray }: StatusFacts['strayData'][number]): ProblemFinding {
  const subject = toServiceSubject(service)
  return createFinding('volume', `stray/${service.id}`, {
    subject,
    message: `Service ${subject.name} loses data whenever its task is replaced, and backups miss it`,
    detail: formatStrayData(stray),
    advice:
      `Save that data, and mount the volume at ${stray.path} instead of ${stray.mount}; ` +
      `if those files need not be kept, list ${stray.path} in the label essaim.backup.exclude`,
  })
}

function toSharedDatabase({ services }: StatusFacts, tasks: readonly Task[]): readonly ProblemFinding[] {
  const names = tasks.map(({ serviceAnnotations, slot }) => `${serviceAnnotations?.name ?? ''}.${slot}`).sort()
  const first = services.find(({ service }) => tasks.some(({ serviceId }) => serviceId === service.id))?.service
  if (first === undefined) return []
  const subject = toServiceSubject(first)
  return [
    createFinding('volume', `shared/${first.id}`, {
      critical: true,
      subject,
      message: `Service ${subject.name} runs a database server on files that another server uses, which corrupts them`,
      detail: `the tasks are ${names.join(' and ')}`,
      advice: `Keep one of them with "essaim service scale" or "essaim service rm", or allow it with the label ${SHARED_LABEL}=true`,
    }),
  ]
}

/** Returns false if the backups are unknown, because nobody should give up data on a guess. */
const lacksBackup = (facts: StatusFacts['backups'], { name }: Volume): boolean =>
  facts?.items.every(({ repository }) => repository?.volume?.name !== name || repository.backups.length === 0) ?? false

function findVolumeProblem({ nodes, sparedVolumes, backups }: StatusFacts, volume: Volume): ProblemFinding | undefined {
  const { id, name, nodeId, hostname, replication } = volume
  const subject = toVolumeSubject(volume)
  if (volume.setBack)
    return createFinding('volume', `volume/${id}`, {
      critical: true,
      subject,
      message: `Volume ${name} has older data, because the disk of node ${hostname} was set back`,
      advice:
        `Bring the newer disk back, ${replication?.copies.length ? `run "essaim volume failover ${name} NODE", ` : ''}` +
        `restore a backup, or run "essaim volume update --accept-older-data ${name}"`,
    })
  if (volume.missing || !nodes.has(nodeId))
    return createFinding('volume', `volume/${id}`, {
      critical: true,
      subject,
      message: `The data of volume ${name} is missing: node ${hostname} ${volume.missing ? 'does not find it' : 'was removed'}`,
      advice: lacksBackup(backups, volume)
        ? `Bring its disk back. It has no backup; "essaim volume rm --force ${name}" lets its tasks start empty`
        : `Bring its disk back, or run "essaim backup restore ${name}"`,
    })
  if (volume.unmovable !== '')
    return createFinding('volume', `volume/${id}`, {
      subject,
      message: `Volume ${name} cannot leave node ${hostname}: ${volume.unmovable}`,
      advice: sparedVolumes?.some((spared) => spared.id === id)
        ? `Its cluster lacks a member until you run "essaim node update --availability active ${hostname}", or add a node`
        : `Remove that obstacle, or let the tasks stay on ${hostname}`,
      causes: [`node/${nodeId}`, ...listConditionCauses(nodes.get(nodeId))],
    })
  if (replication?.epoch !== volume.epoch || replication.notice === '') return undefined
  // A replica on a drained node stays current until another node has one, but it may not take over. That is planned.
  const isDrained = replication.copies.some(
    ({ nodeId }) => nodes.get(nodeId)?.spec?.availability === NodeAvailability.DRAIN,
  )
  if (isDrained && replication.notice.startsWith(NO_FAILOVER)) return undefined
  return createFinding('copy-lags', `volume/${id}`, {
    subject,
    message: `Volume ${name} is not protected as it should be: ${replication.notice}`,
    advice: replication.copies.some(({ lacks }) => lacks)
      ? `Give that node what it lacks; "essaim volume inspect ${name}" lists the replicas`
      : `See its replicas with "essaim volume inspect ${name}"`,
    causes: [nodeId, ...replication.copies.map((replica) => replica.nodeId)].flatMap((each) => [
      `node/${each}`,
      ...listConditionCauses(nodes.get(each)),
    ]),
  })
}
