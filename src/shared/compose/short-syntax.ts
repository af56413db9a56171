/** Parses the strings that stand for a whole mapping, such as `8080:80`. Follows compose-spec, 05-services.md. */
import { isDeviceName } from '../base/device-requests.ts'
import { parseServicePort } from '../syntax/ports.ts'
import { errorAt } from './errors.ts'
import { WINDOWS_DRIVE } from './merge.ts'
import { given } from './values.ts'

/** One port. A range in the file becomes one of these for each of its ports. */
export interface ServicePort {
  readonly name?: string | undefined
  readonly mode: string
  readonly host_ip: string | undefined
  readonly target: number | undefined
  /** Undefined if the cluster chooses it. */
  readonly published: number | undefined
  readonly protocol: string
}

export const PORT_DEFAULTS = { mode: 'ingress', protocol: 'tcp' }

/**
 * Parses `[address:][published:]target[/protocol]`.
 *
 * @throws invalid-argument `compose-file` for a malformed value
 */
export function parseShortPort(text: string, place: string): readonly ServicePort[] {
  try {
    return parseServicePort(text).map((port) => ({
      mode: port.PublishMode ?? PORT_DEFAULTS.mode,
      host_ip: port.HostIP,
      target: port.TargetPort,
      published: port.PublishedPort,
      protocol: port.Protocol ?? PORT_DEFAULTS.protocol,
    }))
  } catch (cause) {
    const advice = 'use a value such as 8080:80, 8000-8010:8000-8010 or 53:53/udp'
    throw errorAt(place, `${place}: ${JSON.stringify(text)} is not valid: ${advice}`, { cause })
  }
}

/** A later entry replaces an earlier one, even if that was a part of a range. */
export function withoutRepeatedPorts(ports: readonly ServicePort[]): readonly ServicePort[] {
  const toKey = ({ host_ip = '0.0.0.0', published, target, protocol }: ServicePort): string =>
    [host_ip, published, target, protocol].join(' ')
  return [...new Map(ports.map((port) => [toKey(port), port])).values()]
}

interface ShortVolume {
  readonly type: 'bind' | 'volume'
  readonly source?: string
  readonly target: string
  readonly read_only?: true
  readonly bind?: { readonly propagation: string }
  readonly volume?: { readonly nocopy: true }
}

/** Parses `name:/path[:flags]`, `./directory:/path[:flags]` or `/path`. */
export function parseShortVolume(text: string): ShortVolume {
  const drive = WINDOWS_DRIVE.exec(text)?.[0] ?? ''
  const [path = '', target, options = ''] = text.slice(drive.length).split(':')
  const source = drive + path
  if (target === undefined) return { type: 'volume', target: text }
  const flags = options.split(',')
  const propagation = flags.find((flag) => /^r?(shared|slave|private)$/.test(flag))
  const isPath = drive !== '' || /^[./~]/.test(source)
  return given({
    type: isPath ? 'bind' : 'volume',
    source,
    target,
    read_only: flags.includes('ro') ? true : undefined,
    bind: propagation === undefined ? undefined : { propagation },
    volume: flags.includes('nocopy') ? { nocopy: true } : undefined,
  })
}

/** Parses `source[:target[:permissions]]`, or a name such as `nvidia.com/gpu=0`, which may contain colons. */
export function parseShortDevice(text: string): Record<'source' | 'target' | 'permissions', string | undefined> {
  const [source, target, permissions] = isDeviceName(text) ? [text] : text.split(':')
  return { source, target, permissions }
}

/** Parses `service[:alias]`. */
export function parseLink(text: string): { readonly service: string; readonly alias: string | undefined } {
  const [service = '', alias] = text.split(':')
  return { service, alias }
}
