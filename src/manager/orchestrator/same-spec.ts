/**
 * Compares specs by meaning. Pure.
 *
 * Clients differ in how they express defaults. One sends an empty `DNSConfig`, another omits it, a third writes out the
 * default values. Tasks must be replaced only if the meaning differs.
 */
import { isDeepStrictEqual } from 'node:util'
import {
  MountType,
  RestartCondition,
  type ContainerSpec,
  type EndpointSpec,
  type Mount,
  type ServiceSpec,
  type TaskSpec,
} from '../../../proto/gen/objects.ts'
import { DEFAULT_RESTART_DELAY_MS } from './restart.ts'

/** Default of `StopGracePeriod`, in nanoseconds. */
const DEFAULT_STOP_GRACE_NS = 10_000_000_000

export function isSameTask(left: TaskSpec | undefined, right: TaskSpec | undefined): boolean {
  if (left === undefined || right === undefined) return left === right
  return isDeepStrictEqual(left, right) || isDeepStrictEqual(normaliseSpec(left), normaliseSpec(right))
}

/** Returns true if changing one spec to the other would have no effect. */
export function isSameService(left: ServiceSpec | undefined, right: ServiceSpec | undefined): boolean {
  if (left === undefined || right === undefined) return left === right
  const { task: leftTask, endpoint: leftEndpoint, ...leftRest } = left
  const { task: rightTask, endpoint: rightEndpoint, ...rightRest } = right
  return (
    isDeepStrictEqual(leftRest, rightRest) &&
    isSameEndpoint(leftEndpoint, rightEndpoint) &&
    isSameTask(leftTask, rightTask)
  )
}

/** Returns true if the endpoints have the same meaning. The order of ports does not matter. */
export function isSameEndpoint(left: EndpointSpec | undefined, right: EndpointSpec | undefined): boolean {
  if (isDeepStrictEqual(left, right)) return true
  const meaning = (spec: EndpointSpec | undefined): unknown => ({
    mode: spec?.mode ?? 0,
    ports: sorted(spec?.ports ?? []),
  })
  return isDeepStrictEqual(meaning(left), meaning(right))
}

function normaliseSpec({ runtime, resources, restart, placement, logDriver, networks, ...rest }: TaskSpec): unknown {
  return {
    ...rest,
    runtime: runtime?.$case === 'container' ? containerMeaning(runtime.value) : runtime,
    resources: withoutEmpty({
      limits: resources?.limits,
      reservations: resources?.reservations,
      devices: resources?.devices,
    }),
    // Zero differs from an absent value here.
    swap: [resources?.swapBytes, resources?.memorySwappiness],
    restart: withoutEmpty({
      condition: restart?.condition ?? RestartCondition.ANY,
      delayNs: restart?.delayNs ?? DEFAULT_RESTART_DELAY_MS * 1e6,
      maxAttempts: restart?.maxAttempts,
      windowNs: restart?.windowNs,
    }),
    placement: withoutEmpty(placement),
    logDriver: withoutEmpty(logDriver),
    networks: sorted(networks.map((network) => withoutEmpty({ ...network, aliases: sorted(network.aliases) }))),
  }
}

function containerMeaning({ stopGracePeriodNs, init, mounts, secrets, configs, ...spec }: ContainerSpec): unknown {
  return {
    ...(withoutEmpty(spec) as object),
    // Docker's client sends these in random order.
    secrets: sorted(secrets.map(withoutEmpty)),
    configs: sorted(configs.map(withoutEmpty)),
    stopGracePeriodNs: stopGracePeriodNs ?? DEFAULT_STOP_GRACE_NS,
    // If absent, the node's setting applies, so false differs from an absent value.
    init,
    mounts: mounts.map(mountMeaning),
  }
}

/** Removes the options that belong to other mount types, because they have no effect. */
function mountMeaning({ type, bind, volume, tmpfs, ...mount }: Mount): unknown {
  const own = { [MountType.BIND]: bind, [MountType.VOLUME]: volume, [MountType.TMPFS]: tmpfs } as Readonly<
    Partial<Record<MountType, object>>
  >
  return { type, own: withoutEmpty(own[type]), ...(withoutEmpty(mount) as object) }
}

/** Removes zero and empty values at any depth. Returns undefined if nothing is left. */
function withoutEmpty(value: unknown): unknown {
  if (value === undefined || value === null || value === '' || value === 0 || value === false) return undefined
  if (Buffer.isBuffer(value) || value instanceof Uint8Array) return value.length === 0 ? undefined : value
  if (Array.isArray(value))
    return value.length === 0
      ? undefined
      : value.map((item: unknown) => (typeof item === 'object' ? withoutEmpty(item) : item))
  if (typeof value !== 'object') return value
  const kept = Object.entries(value).flatMap(([key, item]) => {
    const inner = withoutEmpty(item)
    return inner === undefined ? [] : [[key, inner] as const]
  })
  return kept.length === 0 ? undefined : Object.fromEntries(kept)
}

function sorted(values: readonly unknown[]): readonly unknown[] {
  return values
    .map((value) => [JSON.stringify(value), value] as const)
    .sort(([left], [right]) => (left < right ? -1 : 1))
    .map(([, value]) => value)
}
