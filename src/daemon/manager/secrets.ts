/**
 * Manages a manager's certificate and the keys of its Raft log. In an autolocked swarm both are encrypted with the
 * unlock key, and follow its changes. Files change in single steps. After a crash between any two steps, they can still
 * be opened.
 */
import { EssaimError } from '../../shared/base/errors.ts'
import { SerialQueue } from '../../shared/base/lifecycle.ts'
import type { Logger } from '../../shared/base/logger.ts'
import type { Cluster } from '../../../proto/gen/objects.ts'
import { CertificateFiles, decideRoot, identityOfPem } from '../../manager/ca/index.ts'
import type { RaftKeys, RaftNode } from '../../manager/raft/contract.ts'
import { RotatingCredentials, type NodeCredentials } from '../../manager/rpc/index.ts'
import type { NodeIdentity } from '../../shared/peer/identity.ts'
import type { StateBoard } from './state.ts'
import { newRaftKey, readRaftKeys, writeRaftKeys } from './raft-key-file.ts'

export interface SecretsComponents {
  readonly logger: Logger
  readonly board: StateBoard
}

export class ManagerSecrets {
  readonly #components: SecretsComponents
  readonly #stateDir: string
  readonly #files: CertificateFiles
  /** Runs changes of the files one after another. */
  readonly #changes = new SerialQueue()
  #credentials: RotatingCredentials | undefined
  #identity: NodeIdentity | undefined
  #keys: RaftKeys | undefined
  /** The unlock key with which the files are encrypted. '' if they are not. */
  #sealedWith = ''
  /** A change of the unlock key has begun and not ended. */
  #isSealing = false

  constructor(components: SecretsComponents, places: { readonly stateDir: string; readonly certificatesDir: string }) {
    this.#components = components
    this.#stateDir = places.stateDir
    this.#files = new CertificateFiles(places.certificatesDir)
  }

  /** Undefined while the files are locked, and before there is a certificate. */
  get credentials(): RotatingCredentials | undefined {
    return this.#credentials
  }

  /** The ids and role in the certificate. */
  get identity(): NodeIdentity | undefined {
    return this.#identity
  }

  get keys(): RaftKeys | undefined {
    return this.#keys
  }

  /** Opens the files. Returns false if the unlock key does not open them. Returns true if there are no files. */
  async tryOpen(unlockKey: string): Promise<boolean> {
    try {
      const credentials = await this.#files.read(unlockKey)
      const found = await readRaftKeys(this.#stateDir, unlockKey)
      this.#keys = found?.keys
      // A change of the unlock key was interrupted. `unlockKey` has opened the certificate's private key, so it is the
      // current one. Drop the copy of the Raft keys that is encrypted with the other unlock key.
      if (found?.changing === true) await writeRaftKeys(this.#stateDir, found.keys, unlockKey)
      if (credentials) this.#take(credentials)
      this.#sealedWith = unlockKey
      return true
    } catch (error) {
      if (error instanceof EssaimError && (error.code === 'swarm-locked' || error.code === 'invalid-unlock-key'))
        return false
      throw error
    }
  }

  /** Stores the first certificate of a new cluster's manager, and new keys for its log. */
  async storeFirst(credentials: NodeCredentials, keys: RaftKeys, unlockKey: string): Promise<void> {
    this.#sealedWith = unlockKey
    await this.#files.write(credentials, unlockKey)
    await writeRaftKeys(this.#stateDir, keys, unlockKey)
    this.#keys = keys
    this.#take(credentials)
  }

  /** Returns keys for the log of a manager that joins. Uses the keys of an interrupted attempt if there are any. */
  async keysToJoin(): Promise<RaftKeys> {
    const keys = this.#keys ?? { current: newRaftKey() }
    this.#keys = keys
    await writeRaftKeys(this.#stateDir, keys, this.#sealedWith)
    return keys
  }

  renew(credentials: NodeCredentials): Promise<void> {
    return this.#changes.run(async () => {
      await this.#files.write(credentials, this.#sealedWith)
      this.#take(credentials)
    })
  }

  /** Updates the files to the cluster's unlock key and root CA. After a failure, the next call continues. */
  follow({ unlockKey, rootCa }: Cluster, raft: RaftNode): Promise<void> {
    return this.#changes.run(async () => {
      await this.#seal(unlockKey, raft)
      await this.#followRoot(rootCa?.certificatePem ?? '')
    })
  }

  #take(credentials: NodeCredentials): void {
    this.#identity = identityOfPem(credentials.certificate)
    if (this.#credentials) this.#credentials.replace(credentials)
    else this.#credentials = new RotatingCredentials(credentials)
    const { nodeId, clusterId } = this.#identity
    const { board } = this.#components
    board.update({ nodeId, clusterId, certificateGeneration: board.state.certificateGeneration + 1 })
  }

  /**
   * Encrypts the files with another unlock key. Somebody may know the old log key if it was unencrypted or encrypted
   * with a rotated key. So the log is rewritten with a new key.
   */
  async #seal(unlockKey: string, raft: RaftNode): Promise<void> {
    const credentials = this.#credentials?.current()
    if (!this.#keys || !credentials) return
    // Also continue a rewrite of the log that a crash interrupted.
    const unfinished = unlockKey !== '' && this.#keys.previous !== undefined
    if (unlockKey === this.#sealedWith && !unfinished && !this.#isSealing) return
    this.#isSealing = true
    // Both unlock keys must open the log until the file with the certificate's key is changed too.
    await writeRaftKeys(this.#stateDir, this.#keys, this.#sealedWith, unlockKey)
    await this.#files.write(credentials, unlockKey)
    this.#sealedWith = unlockKey
    if (unlockKey !== '') {
      // Kept in memory immediately: if the rewrite fails half-way, the next attempt must use the same two keys.
      if (!unfinished) this.#keys = { current: newRaftKey(), previous: this.#keys.current }
      await writeRaftKeys(this.#stateDir, this.#keys, unlockKey)
      await raft.rotateKey(this.#keys.current)
      this.#keys = { current: this.#keys.current }
    }
    await writeRaftKeys(this.#stateDir, this.#keys, unlockKey)
    this.#isSealing = false
    this.#components.logger.info({ sealed: unlockKey !== '' }, 'keys on disk updated to the unlock key of the swarm')
  }

  /**
   * Adopts the new root after a rotation. A rotation ends only when every manager, including this one, has a
   * certificate of the new root.
   */
  async #followRoot(rootPem: string): Promise<void> {
    const credentials = this.#credentials?.current()
    if (!credentials) return
    const decision = decideRoot(credentials, rootPem)
    if (decision === 'renew')
      this.#components.logger.warn({}, 'manager certificate was not issued by the root CA of the swarm')
    if (decision !== 'adopt') return
    const next = { ...credentials, ca: rootPem }
    await this.#files.write(next, this.#sealedWith)
    this.#take(next)
    this.#components.logger.info({}, 'the root CA of the swarm was rotated')
  }
}
