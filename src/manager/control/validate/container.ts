/** Validates a container spec. */
import {
  MountType,
  type ContainerSpec,
  type FileReference,
  type HealthCheck,
  type Mount,
} from '../../../../proto/gen/objects.ts'
import { notImplemented } from '../../../base/errors.ts'
import { badField } from '../refusals.ts'

const MINIMUM_HEALTH_NS = 1_000_000
/** `[registry[:port]/]path[:tag][@digest]`, as in the OCI distribution specification. */
const REFERENCE =
  /^(?:(?:[a-zA-Z0-9]|[a-zA-Z0-9][a-zA-Z0-9-]*[a-zA-Z0-9])(?:\.(?:[a-zA-Z0-9]|[a-zA-Z0-9][a-zA-Z0-9-]*[a-zA-Z0-9]))*(?::\d+)?\/)?[a-z0-9]+(?:(?:\.|_|__|-+)[a-z0-9]+)*(?:\/[a-z0-9]+(?:(?:\.|_|__|-+)[a-z0-9]+)*)*(?::\w[\w.-]{0,127})?(?:@[A-Za-z][A-Za-z0-9]*(?:[-_+.][A-Za-z][A-Za-z0-9]*)*:[0-9a-fA-F]{32,})?$/

const FIELD = 'TaskTemplate.ContainerSpec'

export function validateContainer(spec: ContainerSpec): void {
  validateImage(spec.image)
  validateMounts(spec.mounts)
  if (spec.healthCheck !== undefined) validateHealthCheck(spec.healthCheck)
  validateReferences('secret', spec.secrets)
  validateReferences('config', spec.configs)
  if (!['', 'default'].includes(spec.isolation))
    throw badField(`${FIELD}.Isolation`, `invalid isolation '${spec.isolation}': only Windows has it`)
  if (spec.stopGracePeriodNs !== undefined && spec.stopGracePeriodNs < 0) {
    throw badField(`${FIELD}.StopGracePeriod`, 'ContainerSpec: StopGracePeriod cannot be negative')
  }
  for (const { name, soft, hard } of spec.ulimits) {
    if (hard !== -1 && (soft === -1 || soft > hard)) {
      throw badField(
        `${FIELD}.Ulimits`,
        `ulimit soft limit must be less than or equal to hard limit: ${name} ${soft} > ${hard}`,
      )
    }
  }
  if (spec.oomScoreAdj < -1000 || spec.oomScoreAdj > 1000) {
    throw badField(
      `${FIELD}.OomScoreAdj`,
      `Invalid value ${spec.oomScoreAdj}, range for oom score adj is [-1000, 1000]`,
    )
  }
}

function validateImage(image: string): void {
  if (image === '') throw badField(`${FIELD}.Image`, 'ContainerSpec: image reference must be provided')
  if (!REFERENCE.test(image))
    throw badField(`${FIELD}.Image`, `ContainerSpec: "${image}" is not a valid repository/tag`)
}

/** Templates are replaced later, on the node. */
const isTemplate = (text: string): boolean => text.includes('{{')

function validateMounts(mounts: readonly Mount[]): void {
  const field = `${FIELD}.Mounts`
  const targets = new Set<string>()
  for (const { type, source, target, imageSubpath = '' } of mounts) {
    if (targets.has(target)) throw badField(field, `ContainerSpec: duplicate mount point: ${target}`)
    targets.add(target)
    if (!target.startsWith('/') && !isTemplate(target))
      throw badField(field, `invalid mount target, must be an absolute path: ${target}`)
    if (type === MountType.BIND && !source.startsWith('/') && !isTemplate(source)) {
      throw badField(field, `invalid bind mount source, must be an absolute path: ${source}`)
    }
    if (type === MountType.VOLUME && source.startsWith('/')) {
      throw badField(field, `invalid volume mount source, must not be an absolute path: ${source}`)
    }
    if (type === MountType.TMPFS && source !== '') throw badField(field, 'invalid tmpfs source, source must be empty')
    if (type === MountType.IMAGE && !REFERENCE.test(source))
      throw badField(field, `invalid image mount source: "${source}" is not a valid repository/tag`)
    if (imageSubpath.startsWith('/') || imageSubpath.split('/').includes('..'))
      throw badField(field, `invalid image subpath, must be a relative path within the image: ${imageSubpath}`)
    if (type === MountType.NPIPE) throw badField(field, 'invalid mount type npipe: only Windows has named pipes')
    if (type === MountType.CLUSTER) {
      throw notImplemented(
        'cluster-volumes',
        'cluster volumes are not supported: there are no CSI plugins; use a volume with a driver instead',
        {
          facts: { field },
        },
      )
    }
  }
}

function validateHealthCheck(check: HealthCheck): void {
  const periods: readonly [string, number][] = [
    ['Interval', check.intervalNs],
    ['Timeout', check.timeoutNs],
    ['StartPeriod', check.startPeriodNs],
    ['StartInterval', check.startIntervalNs],
  ]
  for (const [name, periodNs] of periods) {
    if (periodNs !== 0 && periodNs < MINIMUM_HEALTH_NS) {
      throw badField(`${FIELD}.Healthcheck.${name}`, `ContainerSpec: ${name} in HealthConfig cannot be less than 1ms`)
    }
  }
  if (check.retries < 0)
    throw badField(`${FIELD}.Healthcheck.Retries`, 'ContainerSpec: Retries in HealthConfig cannot be negative')
}

function validateReferences(kind: 'secret' | 'config', references: readonly FileReference[]): void {
  const field = kind === 'secret' ? `${FIELD}.Secrets` : `${FIELD}.Configs`
  const targets = new Map<string, string>()
  for (const { objectId, objectName, file } of references) {
    if (objectId === '' || objectName === '') throw badField(field, `malformed ${kind} reference`)
    if (file === undefined) {
      if (kind === 'secret') throw badField(field, 'malformed secret reference, no target provided')
      continue
    }
    if (file.name === '') throw badField(field, `malformed file ${kind} reference, invalid target file name provided`)
    const other = targets.get(file.name)
    if (other !== undefined) {
      throw badField(
        field,
        `${kind} references '${other}' and '${objectName}' have a conflicting target: '${file.name}'`,
      )
    }
    targets.set(file.name, objectName)
  }
}
