/** Collects what `essaim stack export --output` needs to know about a stack. Pure. */
import { VolumeSource, type StackExportPlan } from '../../../proto/gen/backup.ts'
import { DependencyCondition } from '../../../proto/gen/objects.ts'
import type { Mount, ReleaseService, Service, ServiceSpec, Volume } from '../../../proto/gen/objects.ts'
import type { ExportedService, StackExport } from '../../shared/api-types/stack-export.ts'
import { failedPrecondition, notFound } from '../../shared/base/errors.ts'
import { ownerOf, stackOf } from '../../shared/base/stack-labels.ts'
import { findPublicContainerName } from '../../shared/service-spec/compose-names.ts'
import { SERVICE } from '../../shared/service-spec/service.ts'
import { withReplicaHostname } from '../identity/index.ts'
import { listEffectiveReleases } from '../facts/effective-releases.ts'
import { containerOf, isJobMode } from '../facts/service-state.ts'
import type { ReadView } from '../store/index.ts'
import { hasFinished } from '../task-rules/ended.ts'
import { trackedMounts } from '../volumes/mounts.ts'
import { listUntracked, usersOf, type MountingService } from './coverage.ts'
import { nameOf } from '../../shared/service-spec/lookups.ts'
import { MAX_PAUSE_MS, obstacleOf } from './overview.ts'

type VolumeUsers = ReadonlyMap<Volume, readonly MountingService[]>

/** @throws not-found `stack`; failed-precondition `export-impossible` if a volume cannot be read now */
export function planStackExport(view: ReadView, stack: string): StackExportPlan {
  const services = [...view.list('service')].filter(({ spec }) => stackOf(spec?.annotations?.labels) === stack)
  if (services.length === 0) throw notFound('stack', `nothing found in stack: ${stack}`)
  const users = new Map([...view.list('volume')].filter(hasOrAwaitsData).map((each) => [each, usersOf(view, each)]))
  const mounted = services.flatMap((service) =>
    trackedMounts(service.spec?.task).flatMap((mount) => listMounted(users, service, mount)),
  )
  const volumes = [...new Set(mounted)]
  const obstacle = volumes.map((volume) => obstacleOf(view, volume)).find(Boolean)
  if (obstacle !== undefined) throw failedPrecondition('export-impossible', `cannot export ${stack}: ${obstacle}`)
  const released = listReleased(view, stack)
  const description: StackExport = {
    Services: services.map((service) => describeService(view, service, users, released)),
    ...describeFiles(view, services),
    Volumes: volumes.map(({ id, name, nodeId }) => ({ ID: id, Name: name, NodeID: nodeId })),
  }
  return {
    json: JSON.stringify(description),
    sources: volumes.map((volume) => {
      const limits = (users.get(volume) ?? []).flatMap(({ policy }) => policy.maxPauseMs ?? [])
      return { ...VolumeSource.create(), volume, maxPauseMs: limits.length > 0 ? Math.min(...limits) : MAX_PAUSE_MS }
    }),
  }
}

/** A volume that is still being restored or copied must stop the export. Compose would start on an empty one. */
const hasOrAwaitsData = ({ dataId, missing, removing }: Volume): boolean => !removing && (dataId !== '' || missing)

/**
 * Returns the volumes that the replicas have for a mount, in the order of their slots. A service that has not run yet
 * has claimed none, and would find the stack's volume by its name.
 */
function listMounted(users: VolumeUsers, service: Service, mount: Mount): readonly Volume[] {
  const claimed = [...users].flatMap(([volume, all]) => {
    const user = all.find((each) => each.service.id === service.id && each.mounts.includes(mount))
    return user ? { volume, slot: Math.min(...user.slots) } : []
  })
  claimed.sort((a, b) => a.slot - b.slot || a.volume.nodeId.localeCompare(b.volume.nodeId))
  if (claimed.length > 0) return claimed.map(({ volume }) => volume)
  const stack = stackOf(service.spec?.annotations?.labels)
  return [...users.keys()].filter(({ name, labels }) => name === mount.source && ownerOf(labels) === stack)
}

/** Returns the services of the newest release that has left its code in place. */
function listReleased(view: ReadView, stack: string): readonly ReleaseService[] {
  const [newest] = listEffectiveReleases(view, stack)
  return (newest && view.get('releaseContent', newest.id)?.services) ?? []
}

function hasNoReplicas(spec: ServiceSpec | undefined): boolean {
  const mode = spec?.mode?.mode
  return mode?.$case === 'replicated' && mode.value.replicas === 0
}

function describeService(
  view: ReadView,
  service: Service,
  users: VolumeUsers,
  released: readonly ReleaseService[],
): ExportedService {
  const { spec } = service
  const inRelease = released.find(({ name }) => name === nameOf(service))
  // Users scale a service to zero to stop its writes before an export. It must still start on the other side.
  const isOff = hasNoReplicas(spec) && hasNoReplicas(inRelease?.spec)
  const firstVolumes = trackedMounts(spec?.task).flatMap((mount) => {
    const [first] = listMounted(users, service, mount)
    return first ? [[mount.target, first.id] as const] : []
  })
  const task = withReplicaHostname(view, service, view.get('volume', firstVolumes[0]?.[1] ?? ''))
  const ContainerName = findPublicContainerName(spec)
  return {
    Name: nameOf(service),
    Spec: spec ? (SERVICE.write({ ...spec, task }) as Record<string, unknown>) : {},
    IsServer: !isJobMode(spec) && !hasFinished(view, service) && !isOff,
    ...(spec?.composeKeys?.neverRestarts === true && { NeverRestarts: true }),
    ...(ContainerName !== undefined && { ContainerName }),
    DependsOn: (inRelease?.dependsOn ?? []).map(({ service: Service, condition, optional, restart }) => ({
      Service,
      Healthy: condition === DependencyCondition.HEALTHY && !optional,
      ...(restart && { Restart: true }),
    })),
    Volumes: Object.fromEntries(firstVolumes),
    LeftOut: listUntracked(view, service),
  }
}

function describeFiles(
  view: ReadView,
  services: readonly Service[],
): Pick<StackExport, 'Secrets' | 'Configs' | 'Templates'> {
  const containers = services.flatMap(({ spec }) => containerOf(spec) ?? [])
  const list = (kind: 'secret' | 'config') =>
    containers
      .flatMap((container) => container[`${kind}s`])
      .flatMap(({ objectId, objectName }) => {
        const spec = view.get(kind, objectId)?.spec
        return spec ? { name: objectName, data: spec.data, isTemplate: spec.templating?.name === 'golang' } : []
      })
  const encode = (kind: 'secret' | 'config'): Record<string, string> =>
    Object.fromEntries(list(kind).map(({ name, data }) => [name, data.toString('base64')]))
  const templates = [...list('secret'), ...list('config')].filter(({ isTemplate }) => isTemplate)
  return {
    Secrets: encode('secret'),
    Configs: encode('config'),
    Templates: [...new Set(templates.map(({ name }) => name))],
  }
}
