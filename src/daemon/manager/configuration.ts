/**
 * Defines the configuration that essaimd passes to the manager process. It is stored in
 * `<data-root>/swarm/manager.json`, and the process reads it once at start.
 */
import { readFile } from 'node:fs/promises'
import path from 'node:path'
import { dataLoss } from '../../shared/base/errors.ts'
import type { LogLevel } from '../../shared/base/logger.ts'
import { ClusterSpec, type NodeAvailability } from '../../../proto/gen/objects.ts'
import { readWithSpare, removeWithSpare, writeWithSpare } from '../../shared/base/checked-file.ts'
import { writeDurably } from '../../shared/base/durable-file.ts'
import type { RaftTimings } from '../../manager/raft/contract.ts'
import { SwarmState } from '../node/record.ts'

/** Asks for the first manager of a new cluster. */
export interface BootstrapRequest {
  readonly kind: 'bootstrap'
  /** An encoded ClusterSpec, in base64. */
  readonly specBase64: string
  readonly defaultAddressPool: readonly string[]
  readonly subnetSize: number
  readonly dataPathPort: number
  readonly availability: NodeAvailability
}

/** Asks for a further manager, which already has its certificate. One of `managers` adds it to the Raft group. */
export interface JoinGroupRequest {
  readonly kind: 'join'
  readonly managers: readonly string[]
}

/** Asks for the first manager of a cluster that is restored from a backup. */
export interface RestoreRequest {
  readonly kind: 'restore'
  /** Path of the encrypted backup. The file and the key are deleted once the cluster works. */
  readonly file: string
  readonly key: string
}

export interface ManagerConfiguration {
  /** `<data-root>/swarm`: certificates, keys and Raft log. */
  readonly stateDir: string
  /** Unix socket on which the process responds to essaimd. */
  readonly socketPath: string
  readonly pidFile: string
  readonly logLevel: LogLevel
  readonly listen: { readonly host: string; readonly port: number }
  /** `host:port` at which other nodes reach the control API. */
  readonly advertiseAddress: string
  /** Port of Raft on the same host. See `raftPortFor`. */
  readonly raftPort: number
  /** Used only if there is no Raft log. Otherwise the manager continues with its log. */
  readonly start: BootstrapRequest | JoinGroupRequest | RestoreRequest
  readonly timings?: Partial<RaftTimings>
}

export const CONFIGURATION_FILE = 'manager.json'

export async function readManagerConfiguration(file: string): Promise<ManagerConfiguration> {
  return JSON.parse(await readFile(file, 'utf8')) as ManagerConfiguration
}

export async function writeManagerConfiguration(configuration: ManagerConfiguration): Promise<string> {
  const file = path.join(configuration.stateDir, CONFIGURATION_FILE)
  await writeDurably(file, `${JSON.stringify(configuration, undefined, 2)}\n`)
  return file
}

/**
 * Returns the addresses of the other managers that essaimd knows now. Those in the configuration may all have been
 * demoted since the process started.
 */
export async function otherManagersOf({ stateDir, start }: ManagerConfiguration): Promise<readonly string[]> {
  const record = await new SwarmState(path.dirname(stateDir)).read()
  if (record === undefined) return start.kind === 'join' ? start.managers : []
  return record.managers.filter(({ nodeId }) => nodeId !== record.nodeId).map(({ address }) => address)
}

export function encodeSpec(spec: ClusterSpec): string {
  return Buffer.from(ClusterSpec.encode(spec).finish()).toString('base64')
}

export function decodeSpec(specBase64: string): ClusterSpec {
  return ClusterSpec.decode(Buffer.from(specBase64, 'base64'))
}

/** The record that the manager process stores about its membership. */
export interface MemberRecord {
  readonly raftId: number
  /** See `RaftSettings`. 0: never recovered. */
  readonly recoveredAtMs: number
}

/** @throws data-loss `member-record` if the file is corrupt */
export async function readMemberRecord(stateDir: string): Promise<MemberRecord | undefined> {
  const file = path.join(stateDir, 'member.json')
  const text = readWithSpare(file)
  if (text === undefined) return undefined
  const parsed = JSON.parse(text) as Partial<MemberRecord> | null
  if (typeof parsed?.raftId === 'number') {
    // Records of earlier versions do not have `recoveredAtMs`.
    const recoveredAtMs = typeof parsed.recoveredAtMs === 'number' ? parsed.recoveredAtMs : 0
    return { raftId: parsed.raftId, recoveredAtMs }
  }
  throw dataLoss('member-record', `${file} is corrupt`)
}

export async function writeMemberRecord(stateDir: string, record: MemberRecord): Promise<void> {
  await writeWithSpare(path.join(stateDir, 'member.json'), JSON.stringify(record))
}

export async function removeMemberRecord(stateDir: string): Promise<void> {
  await removeWithSpare(path.join(stateDir, 'member.json'))
}

/** Returns the file in which a manager process leaves the reason for its exit. */
export const toCrashFile = (execRoot: string): string => path.join(execRoot, 'manager-crash')
