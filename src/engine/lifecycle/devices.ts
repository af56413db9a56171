/** Reads the host's device nodes for `--device`, `--privileged` and block I/O limits. */
import { readdirSync, statSync, type Stats } from 'node:fs'
import { join } from 'node:path'
import { isDeviceName, findProblem, requestsAmong, type RequestedDevices } from '../../shared/base/device-requests.ts'
import { invalidArgument } from '../../shared/base/errors.ts'
import type { DeviceMapping, HostConfig } from '../../shared/api-types/containers.ts'
import type { GrantedDevice, HostDevice } from '../../runtime/spec/index.ts'

/** The runtime creates these itself, or they are directories with their own file systems. */
const SKIPPED = new Set(['pts', 'shm', 'fd', 'mqueue', '.lxc', '.lxd-mounts', '.udev', 'console'])

const PERMISSION_BITS = 0o777

function readDevice(path: string, facts: Stats): HostDevice | undefined {
  if (!facts.isCharacterDevice() && !facts.isBlockDevice()) return undefined
  const { major, minor } = splitNumber(facts.rdev)
  return {
    path,
    type: facts.isCharacterDevice() ? 'c' : 'b',
    major,
    minor,
    fileMode: facts.mode & PERMISSION_BITS,
    uid: facts.uid,
    gid: facts.gid,
  }
}

/** Splits a device number, like glibc's gnu_dev_major and gnu_dev_minor. */
function splitNumber(device: number): { readonly major: number; readonly minor: number } {
  const number = BigInt(device)
  return {
    major: Number(((number >> 8n) & 0xfffn) | ((number >> 32n) & 0xfffff000n)),
    minor: Number((number & 0xffn) | ((number >> 12n) & 0xffffff00n)),
  }
}

/** @throws invalid-argument `no-such-device` */
export function deviceNumbers(path: string): HostDevice {
  const found = findDevice(path)
  if (!found) throw invalidArgument('no-such-device', `no such device: ${path}`)
  return found
}

function findDevice(path: string): HostDevice | undefined {
  const facts = statSync(path, { throwIfNoEntry: false })
  return facts === undefined ? undefined : readDevice(path, facts)
}

/**
 * Returns the container's requests for CDI devices. Older clients send CDI names as paths.
 *
 * @throws invalid-argument `bad-device`
 */
export function deviceRequestsOf({ DeviceRequests, Devices }: HostConfig): readonly RequestedDevices[] {
  const requests = (DeviceRequests ?? []).map(({ Driver = '', Count = 0, DeviceIDs, Capabilities }) => {
    const request = { driver: Driver, count: Count, ids: DeviceIDs ?? [], capabilities: Capabilities?.flat() ?? [] }
    const problem = findProblem(request)
    if (problem !== undefined) throw invalidArgument('bad-device', problem)
    return request
  })
  return [...requests, ...requestsAmong((Devices ?? []).map(({ PathOnHost }) => PathOnHost))]
}

/**
 * Returns the devices of a mapping: all devices inside for a directory, and none for a CDI name.
 *
 * @throws invalid-argument `no-such-device`
 */
export function grantedDevices(mapping: DeviceMapping): readonly GrantedDevice[] {
  if (isDeviceName(mapping.PathOnHost)) return []
  const access = mapping.CgroupPermissions || 'rwm'
  if (!/^[rwm]{1,3}$/.test(access)) throw invalidArgument('bad-device', `invalid device mode: ${access}`)
  const target = mapping.PathInContainer || mapping.PathOnHost
  const missing = (): never => {
    throw invalidArgument(
      'no-such-device',
      `error gathering device information while adding custom device "${mapping.PathOnHost}": no such file or directory`,
    )
  }
  const facts = statSync(mapping.PathOnHost, { throwIfNoEntry: false }) ?? missing()
  if (facts.isDirectory())
    return devicesBelow(mapping.PathOnHost).map((device) => ({
      ...device,
      path: join(target, device.path.slice(mapping.PathOnHost.length)),
      access,
    }))
  const device = readDevice(mapping.PathOnHost, facts)
  if (!device)
    throw invalidArgument(
      'no-such-device',
      `error gathering device information while adding custom device "${mapping.PathOnHost}": not a device node`,
    )
  return [{ ...device, path: target, access }]
}

/** Returns all device nodes below a directory. A privileged container receives those below /dev. */
export function devicesBelow(directory: string): readonly HostDevice[] {
  return readdirSync(directory, { withFileTypes: true }).flatMap((entry) => {
    if (SKIPPED.has(entry.name)) return []
    const path = join(directory, entry.name)
    if (entry.isDirectory()) return devicesBelow(path)
    const found = entry.isSymbolicLink() ? undefined : findDevice(path)
    return found ? [found] : []
  })
}
