/** Applies the flags of `init`, `update` and `ca` to the swarm's spec. */
import { readFileSync } from 'node:fs'
import { invalidArgument, messageOf, systemErrorCode } from '../base/errors.ts'
import type { OptionValues } from './command.ts'
import { parseDuration } from './values.ts'

export interface TlsInfoObject {
  readonly TrustRoot?: string
  readonly CertIssuerSubject?: string
  readonly CertIssuerPublicKey?: string
}

export interface SwarmSpecObject {
  readonly Orchestration: { readonly TaskHistoryRetentionLimit?: number }
  readonly Raft: Record<string, number>
  readonly Dispatcher: { readonly HeartbeatPeriod?: number }
  readonly CAConfig: Record<string, unknown>
  readonly EncryptionConfig: { readonly AutoLockManagers?: boolean }
  readonly [key: string]: unknown
}

export interface SwarmObject {
  readonly ID: string
  readonly Version: { readonly Index: number }
  readonly Spec: SwarmSpecObject
  readonly JoinTokens: { readonly Worker: string; readonly Manager: string }
  readonly TLSInfo?: TlsInfoObject
  readonly RootRotationInProgress?: boolean
}

/** Returns the spec with the changes that the flags request. */
export function specWithFlags(spec: SwarmSpecObject, options: OptionValues): SwarmSpecObject {
  // `parseFlags` has checked the numbers.
  const integer = (name: string): number | undefined => (name in options ? Number(options[name]) : undefined)
  const duration = (name: string, flag: string): number | undefined =>
    typeof options[name] === 'string' ? parseDuration(flag, options[name]) : undefined
  const history = integer('taskHistoryLimit')
  const heartbeat = duration('dispatcherHeartbeat', 'dispatcher-heartbeat')
  const expiry = duration('certExpiry', 'cert-expiry')
  const interval = integer('snapshotInterval')
  const keep = integer('maxSnapshots')
  const external = options['externalCa'] as readonly string[] | undefined
  return {
    ...spec,
    Orchestration:
      history === undefined ? spec.Orchestration : { ...spec.Orchestration, TaskHistoryRetentionLimit: history },
    Dispatcher: heartbeat === undefined ? spec.Dispatcher : { ...spec.Dispatcher, HeartbeatPeriod: heartbeat },
    Raft: {
      ...spec.Raft,
      ...(interval !== undefined && { SnapshotInterval: interval }),
      ...(keep !== undefined && { KeepOldSnapshots: keep }),
    },
    CAConfig: {
      ...spec.CAConfig,
      ...(expiry !== undefined && { NodeCertExpiry: expiry }),
      ...(external !== undefined && { ExternalCAs: external.map(parseExternalCa) }),
    },
    EncryptionConfig:
      options['autolock'] === undefined
        ? spec.EncryptionConfig
        : { ...spec.EncryptionConfig, AutoLockManagers: options['autolock'] === true },
  }
}

function parseExternalCa(text: string): Record<string, unknown> {
  const fields = Object.fromEntries(text.split(',').map((pair) => pair.split(/=(.*)/s).slice(0, 2) as [string, string]))
  if (fields['url'] === undefined || fields['protocol'] === undefined)
    throw invalidArgument(
      'flag',
      `invalid argument "${text}" for "--external-ca" flag: the external-ca option needs a protocol= and a url=`,
    )
  const { url, protocol, cacert, ...options } = fields
  return { Protocol: protocol, URL: url, ...(cacert !== undefined && { CACert: pemFile(cacert) }), Options: options }
}

/** Returns the content of a file that a flag names. */
export function pemFile(file: string): string {
  try {
    return readFileSync(file, 'utf8')
  } catch (error) {
    throw invalidArgument(
      'flag',
      `open ${file}: ${systemErrorCode(error) === 'ENOENT' ? 'no such file or directory' : messageOf(error)}`,
    )
  }
}
