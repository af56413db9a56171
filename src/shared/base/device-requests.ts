/**
 * Matches requests for devices, such as `--gpus 2`, with the devices of a node. The scheduler and the engine use the
 * same rules. Pure.
 *
 * Devices have the names of the Container Device Interface (CDI): `nvidia.com/gpu=0` is the device `0` of the kind
 * `nvidia.com/gpu`. A kind consists of a vendor and a class.
 */

export interface RequestedDevices {
  /** A vendor (`nvidia`), a kind (`nvidia.com/gpu`), `cdi` if the ids are full names, or '' for any vendor. */
  readonly driver: string
  /** Number of devices, or `ALL_DEVICES`. 0 if the request has ids. */
  readonly count: number
  /** Full names, or names within the kind. */
  readonly ids: readonly string[]
  /** One of them is the class of the devices, such as `gpu`. The others have no effect. */
  readonly capabilities: readonly string[]
}

/** The names of a node's devices, by kind. */
export type DevicesByKind = ReadonlyMap<string, readonly string[]>

export const ALL_DEVICES = -1

/** If several vendors fit, Docker prefers this one. */
const PREFERRED_KIND = 'nvidia.com/gpu'

export function isDeviceKind(text: string): boolean {
  return /^[a-z][\w.-]*\/[a-z][\w.-]*$/i.test(text)
}

/** Returns whether the text is a full name, such as `vendor.com/class=name`. */
export function isDeviceName(text: string): boolean {
  const [kind = '', name = ''] = text.split(/=(.*)/s)
  return isDeviceKind(kind) && /^[a-z\d][\w.:-]*$/i.test(name)
}

/** Returns a request for the paths that are CDI names. `--device` accepts both paths and CDI names. */
export function requestsAmong(paths: readonly string[]): readonly RequestedDevices[] {
  const ids = paths.filter(isDeviceName)
  return ids.length === 0 ? [] : [{ driver: 'cdi', count: 0, ids, capabilities: [] }]
}

/** Returns why a request is invalid on every node, or undefined if it is valid. */
export function findProblem({ driver, count, ids, capabilities }: RequestedDevices): string | undefined {
  if (count < ALL_DEVICES) return `invalid Count ${count} in device request: a number of devices, or -1 for all`
  if (count !== 0 && ids.length > 0) return 'cannot set both Count and DeviceIDs on device request'
  if (driver === '' && capabilities.length === 0) return 'a device request needs a Driver or Capabilities'
  if (driver !== 'cdi') return undefined
  if (count !== 0) return 'unexpected count in CDI device request'
  const wrong = ids.find((id) => !isDeviceName(id))
  return wrong === undefined ? undefined : `invalid CDI device "${wrong}": vendor.com/class=name is expected`
}

/** Returns the kind that a request means, or undefined if none of the kinds fits. */
export function kindFor({ driver, capabilities }: RequestedDevices, kinds: Iterable<string>): string | undefined {
  const fitting = [...kinds].filter(isDeviceKind).filter((kind) => {
    const [vendor = '', deviceClass = ''] = kind.split('/')
    if (driver === '') return capabilities.includes(deviceClass)
    if (driver !== vendor.split('.')[0]) return driver === kind
    return deviceClass === 'gpu' || capabilities.includes(deviceClass)
  })
  return fitting.includes(PREFERRED_KIND) ? PREFERRED_KIND : fitting.sort()[0]
}

/**
 * Returns one name for each physical device of a kind. NVIDIA and AMD list a GPU under its number and again under its
 * UUID, and add the name `all`.
 */
export function distinctDevices(names: readonly string[]): readonly string[] {
  const numbered = names.filter((name) => /^\d+$/.test(name))
  if (numbered.length > 0) return numbered.sort((left, right) => Number(left) - Number(right))
  return names.length === 1 ? names : names.filter((name) => name !== 'all').sort()
}

/** Returns the full names of the devices for a request, or undefined if the node does not have them. */
export function selectDevices(request: RequestedDevices, devices: DevicesByKind): readonly string[] | undefined {
  const kind = kindFor(request, devices.keys()) ?? ''
  const chosen = namesFor(request, devices.get(kind) ?? [])?.map((id) => (id.includes('=') ? id : `${kind}=${id}`))
  const exists = (fullName: string): boolean => {
    const [itsKind = '', name = ''] = fullName.split(/=(.*)/s)
    return devices.get(itsKind)?.includes(name) === true
  }
  return chosen?.every(exists) === true ? chosen : undefined
}

function namesFor({ count, ids }: RequestedDevices, ofKind: readonly string[]): readonly string[] | undefined {
  if (count === 0) return ids
  const distinct = distinctDevices(ofKind)
  if (distinct.length < Math.max(count, 1)) return undefined
  if (count !== ALL_DEVICES) return distinct.slice(0, count)
  return ofKind.includes('all') ? ['all'] : distinct
}

/** Describes a request for messages: `gpu`, `nvidia gpu 0` or `vendor.com/class=name`. */
export function requestText({ driver, ids, capabilities }: RequestedDevices): string {
  const words = driver === 'cdi' ? [ids.join(',')] : [driver, capabilities.join(','), ids.join(',')]
  return words.filter((word) => word !== '').join(' ')
}
