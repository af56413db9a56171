/**
 * Parses `--device`, `--gpus` and the limits for single devices. Follows docker/cli, opts/throttledevice.go and
 * opts/gpus.go.
 */
import { isDeviceName } from '../../shared/base/device-requests.ts'
import { invalidArgument } from '../../shared/base/errors.ts'
import { csvFields, flagError, splitCsv } from '../../shared/syntax/csv.ts'
import { parseSize } from '../values.ts'

export interface Device {
  readonly PathOnHost: string
  readonly PathInContainer: string
  readonly CgroupPermissions: string
}

const isMode = (text: string): boolean => /^[rwm]+$/.test(text) && new Set(text).size === text.length

/**
 * Parses `/dev/a`, `/dev/a:rw`, `/dev/a:/dev/b`, `/dev/a:/dev/b:rwm` or a CDI name.
 * @throws invalid-argument `device`
 */
export function parseDevice(text: string): Device {
  const parts = isDeviceName(text) ? [text] : text.split(':')
  const [source = '', second, third] = parts
  if (parts.length > 3 || source === '')
    throw invalidArgument('device', source === '' ? 'bad format for path: ' : `invalid device specification: ${text}`)
  if (third !== undefined && !isMode(third)) throw invalidArgument('device', `bad mode specified: ${third}`)
  if (second !== undefined && third === undefined && isMode(second))
    return { PathOnHost: source, PathInContainer: source, CgroupPermissions: second }
  return { PathOnHost: source, PathInContainer: second ?? source, CgroupPermissions: third ?? 'rwm' }
}

function pathAnd(flag: string, text: string): readonly [path: string, value: string] {
  const [path = '', value = '', ...rest] = text.split(':')
  if (path === '' || value === '' || rest.length > 0) throw flagError(flag, text, `bad format: ${text}`)
  if (!path.startsWith('/dev/')) throw flagError(flag, text, `bad format for device path: ${text}`)
  return [path, value]
}

/** @throws invalid-argument `flag-value` if the text is malformed */
export function weighted(text: string): { Path: string; Weight: number } {
  const [Path, value] = pathAnd('blkio-weight-device', text)
  const Weight = Number(value)
  if (!/^\d+$/.test(value) || (Weight > 0 && (Weight < 10 || Weight > 1000)))
    throw flagError('blkio-weight-device', text, `invalid weight for device: ${text}`)
  return { Path, Weight }
}

/**
 * Parses a limit such as `/dev/sda:1mb`. Bytes per second can have units, operations per second cannot.
 *
 * @throws invalid-argument `flag-value` if the text is malformed
 */
export function throttled(flag: string, text: string): { Path: string; Rate: number } {
  const [Path, value] = pathAnd(flag, text)
  if (flag.endsWith('-bps')) return { Path, Rate: parseSize(flag, value) }
  if (!/^\d+$/.test(value))
    throw flagError(
      flag,
      text,
      `invalid rate for device: ${text}. The correct format is <device-path>:<number>. Number must be a positive integer`,
    )
  return { Path, Rate: Number(value) }
}

interface DeviceRequest {
  Driver: string
  Count: number
  DeviceIDs: readonly string[] | null
  Capabilities: readonly (readonly string[])[] | null
  Options: Record<string, string> | null
}

export function deviceRequests(gpus: readonly string[], qualified: readonly string[]): readonly DeviceRequest[] {
  const cdi =
    qualified.length === 0 ? [] : [{ Driver: 'cdi', Count: 0, DeviceIDs: qualified, Capabilities: null, Options: null }]
  return [...gpus.map(parseGpus), ...cdi]
}

function parseCount(text: string, value: string): number {
  if (value === 'all') return -1
  if (!/^-?\d+$/.test(value))
    throw flagError('gpus', text, `invalid count (${value}): value must be either "all" or an integer: invalid syntax`)
  return Number(value)
}

/**
 * Parses `all`, `2`, `device=0` or `"device=0,1",capabilities=utility`.
 * @throws invalid-argument `flag-value`
 */
export function parseGpus(text: string): DeviceRequest {
  const request: DeviceRequest = { Driver: '', Count: 0, DeviceIDs: null, Capabilities: [['gpu']], Options: {} }
  let counted = false
  for (const [key, value] of csvFields(text)) {
    if (value === undefined) {
      request.Count = parseCount(text, splitCsv(text)[0] ?? '')
      counted = true
    } else if (key === 'count') {
      request.Count = parseCount(text, value)
      counted = true
    } else if (key === 'driver') request.Driver = value
    else if (key === 'device') request.DeviceIDs = value.split(',')
    else if (key === 'capabilities')
      request.Capabilities = [value.split(',').includes('gpu') ? value.split(',') : [...value.split(','), 'gpu']]
    else if (key === 'options')
      request.Options = Object.fromEntries(
        value
          .split(',')
          .map((pair) => pair.split(/=(.*)/s))
          .map(([name = '', each = '']) => [name, each]),
      )
    else throw flagError('gpus', text, `unexpected key '${key}' in '${key}=${value}'`)
  }
  if (!counted && request.DeviceIDs === null) request.Count = 1
  return request
}
