/**
 * Holds the node's record and certificate, in memory and in `<data-root>/swarm`, and notifies listeners. It makes no
 * decisions: `SwarmNode` (swarm.ts) and `MembershipLoop` do.
 */
import { hasCode } from '../../shared/base/errors.ts'
import type { CertificateFiles, IssuedIdentity } from '../../manager/ca/index.ts'
import type { NodeCredentials } from '../../manager/rpc/index.ts'
import type { NodeAddresses } from './addresses.ts'
import type { SwarmIdentity } from './contract.ts'
import type { KnownManager, SwarmRecord, SwarmState } from './record.ts'

/** The node's files. The simulator keeps them in memory. */
export interface IdentityFiles {
  readonly state: Pick<SwarmState, 'read' | 'write' | 'removeManagerFiles'>
  readonly certificates: Pick<CertificateFiles, 'read' | 'readRoot' | 'write'>
}

export class NodeIdentityStore {
  readonly state: IdentityFiles['state']
  readonly #files: IdentityFiles['certificates']
  readonly #listeners = new Set<(identity: SwarmIdentity | undefined) => void>()
  #record: SwarmRecord | undefined
  #credentials: NodeCredentials | undefined

  constructor({ state, certificates }: IdentityFiles) {
    this.state = state
    this.#files = certificates
  }

  /** The root CA that the node trusts. It is also known while the credentials are encrypted. */
  get rootCaPem(): string | undefined {
    return this.#credentials?.ca ?? this.#files.readRoot()
  }

  /** Undefined outside a swarm. */
  get record(): SwarmRecord | undefined {
    return this.#record
  }

  /** Undefined outside a swarm, and while they are encrypted. */
  get credentials(): NodeCredentials | undefined {
    return this.#credentials
  }

  /** Returns the node's identity. Undefined unless record and credentials are known, or if another machine has it. */
  identity(): SwarmIdentity | undefined {
    const record = this.#record
    if (!record || !this.#credentials || record.twin !== undefined) return undefined
    return {
      nodeId: record.nodeId,
      clusterId: record.clusterId,
      role: record.role,
      credentials: this.#credentials,
      managers: this.managers(),
      dataPathAddress: record.dataPathAddress,
      advertiseAddress: record.advertise.host,
    }
  }

  /** Returns the known managers, this node's own first. */
  managers(): readonly KnownManager[] {
    const record = this.#record
    if (!record) return []
    const own = record.managers.filter((manager) => manager.nodeId === record.nodeId)
    return [...own, ...record.managers.filter((manager) => manager.nodeId !== record.nodeId)]
  }

  /** Returns the addresses of the managers on other nodes. */
  otherManagers(): readonly string[] {
    return this.managers()
      .filter((manager) => manager.nodeId !== this.#record?.nodeId)
      .map((manager) => manager.address)
  }

  onIdentity(listener: (identity: SwarmIdentity | undefined) => void): () => void {
    this.#listeners.add(listener)
    return () => this.#listeners.delete(listener)
  }

  /** Sends the identity to all listeners. */
  emit(): void {
    const identity = this.identity()
    for (const listener of this.#listeners) listener(identity)
  }

  async readRecord(): Promise<SwarmRecord | undefined> {
    this.#record = await this.state.read()
    return this.#record
  }

  async save(record: SwarmRecord): Promise<void> {
    await this.state.write(record)
    this.#record = record
  }

  async readCredentials(): Promise<void> {
    try {
      this.#credentials = await this.#files.read()
    } catch (error) {
      // Encrypted: the manager process provides the credentials once it is unlocked.
      if (!hasCode(error, 'swarm-locked')) throw error
    }
  }

  /** Keeps credentials in memory that the manager process has already written. */
  holdCredentials(credentials: NodeCredentials): void {
    this.#credentials = credentials
  }

  async writeCredentials(credentials: NodeCredentials): Promise<void> {
    await this.#files.write(credentials)
    this.#credentials = credentials
  }

  /** Clears the data in memory. `state` removes the files. */
  forget(): void {
    this.#record = undefined
    this.#credentials = undefined
  }
}

export function addressFields(addresses: NodeAddresses): Pick<SwarmRecord, 'listen' | 'advertise' | 'dataPathAddress'> {
  return { listen: addresses.listen, advertise: addresses.advertise, dataPathAddress: addresses.dataPath }
}

export function addressesOf(record: SwarmRecord): NodeAddresses {
  return { listen: record.listen, advertise: record.advertise, dataPath: record.dataPathAddress }
}

/** Returns the managers that issued a certificate, with their ids where known. */
export function issuingManagers(issued: IssuedIdentity, known: readonly KnownManager[]): readonly KnownManager[] {
  return issued.managers.map(
    (address) => known.find((manager) => manager.address === address) ?? { nodeId: '', address },
  )
}
