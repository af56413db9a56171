/**
 * This manager's copy of the users, so that checking a request needs no call.
 *
 * A change of the store is announced by a watch. But a manager that is cut off hears nothing. So the copy counts as
 * current only for a second after the leader has confirmed it.
 */
import { randomBytes } from 'node:crypto'
import type { ApiSettings, Passkey, StoredUser } from '../../../proto/gen/objects.ts'
import { listCredentials, listStackAccounts, withGrantsOf, withPreviews } from '../../shared/access/index.ts'
import type { ControlClient } from '../../api/control-client.ts'
import type { Clock } from '../../shared/base/clock.ts'
import { messageOf } from '../../shared/base/errors.ts'
import { untilAborted } from '../../shared/base/lifecycle.ts'
import type { Faults } from '../../shared/base/faults.ts'
import type { Logger } from '../../shared/base/logger.ts'
import { ReconcileLoop } from '../../shared/base/reconcile-loop.ts'

export interface DirectoryNeeds {
  readonly clock: Clock
  readonly logger: Logger
  readonly faults: Faults
  readonly control: Pick<ControlClient, 'watch' | 'getAccess'>
  isManager(): boolean
  onChange(): void
}

export interface UserCredential {
  readonly kind: 'certificate' | 'session' | 'link' | 'key link'
  /** The fingerprint of a certificate, or the hash of a secret. '' if the client has shown none. */
  readonly id: string
}

export interface Login {
  readonly user: StoredUser
  /**
   * Names the credential as `user inspect` and `dashboard sessions` show it. A link has the name of its later session.
   */
  readonly name: string
  /** Only for sessions and links. */
  readonly createdAtMs?: number
  readonly notAfterMs: number
  /** True for a renewed key that has not replaced the old one yet. */
  readonly isNew?: boolean
}

const CURRENT_MS = 1_000
/** Long enough for an election. */
const CONFIRM_TIMEOUT_MS = 5_000
const RETRY_MS = 1_000
/** Without a manager, there is nothing to do until `start` is called again. */
const WORKER_PERIOD_MS = 60_000

export class UserDirectory {
  /** Undefined if the API was never enabled, or this node is no manager. */
  settings: ApiSettings | undefined
  /** See `AccessState`. */
  challengeKey: string | Buffer = randomBytes(32)
  readonly #needs: DirectoryNeeds
  readonly #watching: ReconcileLoop
  #logins: ReadonlyMap<string, Login> = new Map()
  #users: ReadonlyMap<string, StoredUser> = new Map()
  #confirmedMs = -Infinity
  #hasFailed = false
  #running: Promise<void> = Promise.resolve()
  #queued: Promise<void> | undefined

  constructor(needs: DirectoryNeeds) {
    this.#needs = needs
    this.#watching = new ReconcileLoop(needs, {
      part: 'directory of users',
      failed: 'cannot follow the users',
      get periodMs() {
        return needs.isManager() ? RETRY_MS : WORKER_PERIOD_MS
      },
      // The stream ends whenever the manager stops, so this is no warning.
      round: (signal) =>
        this.#watch(signal).catch((error: unknown) => needs.logger.debug({ reason: messageOf(error) }, 'watch ended')),
    })
  }

  /** Call it again whenever the manager may have started. */
  start(): void {
    this.#watching.kick()
  }

  stop(): Promise<void> {
    return this.#watching.stop()
  }

  find({ kind, id }: UserCredential): Login | undefined {
    return this.#logins.get(`${kind} ${id}`)
  }

  get passkeys(): readonly Passkey[] {
    return [...this.#users.values()].flatMap(({ passkeys }) => passkeys)
  }

  listAccounts(user: StoredUser): readonly StoredUser[] {
    return listStackAccounts({ get: (_kind, id) => this.#users.get(id) }, user)
  }

  /** Time since the leader has confirmed the copy. */
  get ageMs(): number {
    return this.#needs.clock.monotonicMs() - this.#confirmedMs
  }

  /**
   * Resolves to whether the copy is current, and asks the leader if necessary.
   *
   * @param waits false for a caller that can do with an old copy if the last attempt has failed
   */
  async isCurrent(waits: boolean): Promise<boolean> {
    const { ageMs } = this
    // Asking early spares a busy client the wait.
    const confirmed = ageMs > CURRENT_MS / 2 ? this.confirm() : undefined
    if (ageMs <= CURRENT_MS) return true
    if (waits || !this.#hasFailed) await confirmed
    return !this.#hasFailed
  }

  /** Asks the leader, in a call that starts after this one. Concurrent callers share it. Never rejects. */
  confirm(): Promise<void> {
    return (this.#queued ??= this.#running.then(() => {
      this.#queued = undefined
      return (this.#running = this.#fetch())
    }))
  }

  async #fetch(): Promise<void> {
    const { clock, logger, control } = this.#needs
    const startedMs = clock.monotonicMs()
    const knownRevision = this.settings?.revision ?? 0
    try {
      const signal = AbortSignal.timeout(CONFIRM_TIMEOUT_MS)
      const { settings, users, challengeKey = this.challengeKey } = await control.getAccess({ knownRevision }, signal)
      this.challengeKey = challengeKey
      if (settings?.revision !== knownRevision) this.#replace(settings?.revision ? settings : undefined, users)
      this.#confirmedMs = startedMs
      this.#hasFailed = false
    } catch (error) {
      this.#hasFailed = true
      logger.debug({ reason: messageOf(error) }, 'the leader does not confirm the users')
    }
  }

  #replace(settings: ApiSettings | undefined, stored: readonly StoredUser[]): void {
    this.settings = settings
    this.#users = new Map(stored.map((user) => [user.id, user]))
    // essaimd checks these grants before it knows the stack. The leader checks the others.
    const users = stored.map((user) =>
      withGrantsOf(withPreviews({ get: (_kind, id) => this.#users.get(id) }, user), this.listAccounts(user), [
        'Registries',
        'Images',
        'HostFolders',
        'Volumes',
      ]),
    )
    this.#logins = new Map(users.flatMap((user) => listLogins(user, settings?.enabled === true)))
    this.#needs.onChange()
  }

  async #watch(signal: AbortSignal): Promise<void> {
    if (!this.#needs.isManager()) {
      if (this.settings !== undefined) this.#replace(undefined, [])
      return
    }
    for await (const { established, action } of this.#needs.control.watch(WATCH, signal)) {
      const revision = action?.target?.$case === 'cluster' ? action.target.value.api?.revision : undefined
      if (!established && revision === this.settings?.revision) continue
      // The store may have been restored from a backup, in which the same revision meant other users.
      if (established && this.settings !== undefined) this.settings = { ...this.settings, revision: -1 }
      await untilAborted(this.confirm(), signal)
      if (this.#hasFailed) return
    }
  }
}

function listLogins(user: StoredUser, hasApi: boolean): readonly (readonly [string, Login])[] {
  const keys = (hasApi ? user.certificates : []).flatMap((key) => [key, ...(key.next ? [key.next] : [])])
  return [
    ...keys.map((key): readonly [string, Login] => {
      const { fingerprint, notAfterMs } = key
      const isNew = !user.certificates.includes(key)
      return [`certificate ${fingerprint}`, { user, name: `key ${fingerprint.slice(0, 11)}`, notAfterMs, isNew }]
    }),
    ...listCredentials(user)
      .filter(({ kind }) => kind !== 'key' && kind !== 'passkey')
      .map(({ kind, proof, id, createdAtMs, notAfterMs }): readonly [string, Login] => [
        `${kind} ${proof}`,
        { user, name: `${kind === 'key link' ? 'link' : 'session'} ${id}`, createdAtMs, notAfterMs },
      ]),
  ]
}

const WATCH = { kinds: ['cluster'], afterStoreIndex: 0 }
