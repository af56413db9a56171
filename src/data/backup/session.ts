/** A manager's connection to the backup target, for the duration of one job. */
import { duplexPair } from 'node:stream'
import type { BackupTarget } from '../../../proto/gen/objects.ts'
import { dataLoss, failedPrecondition } from '../../shared/base/errors.ts'
import { Gateway, type GatewayAccess } from './gateway.ts'
import { derivePassword } from './keys.ts'
import { Restic } from './restic.ts'
import { openTarget, type Target } from './target/index.ts'
import type { Workspace } from './workspace.ts'

/** The repositories for the cluster's state and for images. The names must match src/manager/backup/coverage.ts. */
export const STATE = 'cluster'
export const IMAGES = 'images'

interface SessionOptions {
  readonly target: BackupTarget
  readonly recoveryKey: string
  readonly workspace: Workspace
  readonly signal: AbortSignal
}

export class TargetSession implements AsyncDisposable {
  readonly target: Target
  readonly #options: SessionOptions
  readonly #cleanup: AsyncDisposableStack

  private constructor(target: Target, options: SessionOptions, cleanup: AsyncDisposableStack) {
    this.target = target
    this.#options = options
    this.#cleanup = cleanup
  }

  /**
   * Opens the target. The caller must dispose of the session.
   *
   * @throws the errors of `openTarget`
   */
  static async open(options: SessionOptions): Promise<TargetSession> {
    await using cleanup = new AsyncDisposableStack()
    const target = cleanup.use(await openTarget(options.target))
    return new TargetSession(target, options, cleanup.move())
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#cleanup.disposeAsync()
  }

  passwordOf(repository: string): string {
    return derivePassword(this.#options.recoveryKey, repository)
  }

  /**
   * Runs `work` with a gateway to the repository.
   *
   * @throws unavailable `backup-target` instead of the error from `work`, if the target has failed
   */
  async withGateway<T>(repository: string, access: GatewayAccess, work: (gateway: Gateway) => Promise<T>): Promise<T> {
    await using gateway = new Gateway(this.target, repository, access)
    return await work(gateway).catch((error: unknown) => {
      throw gateway.failure ?? error
    })
  }

  /**
   * Runs `work` with a restic that runs on this node.
   *
   * @throws the errors of `withGateway`
   */
  withRestic<T>(
    repository: string,
    access: GatewayAccess,
    work: (restic: Restic, gateway: Gateway) => Promise<T>,
  ): Promise<T> {
    return this.withGateway(repository, access, (gateway) => {
      const connect = async () => {
        const [near, far] = duplexPair()
        near.once('close', () => far.destroy())
        far.once('close', () => near.destroy())
        void gateway.serve(far)
        return near
      }
      const { workspace, signal } = this.#options
      return work(new Restic({ password: this.passwordOf(repository), connect }, workspace, signal), gateway)
    })
  }

  /**
   * Returns true if the repository exists at the target.
   *
   * @throws data-loss `backup-damaged` if it has snapshots but no config file; unavailable `backup-target`
   */
  async exists(repository: string): Promise<boolean> {
    if ((await this.target.size(`${repository}/config`)) !== undefined) return true
    if ((await this.snapshotIds(repository)).size === 0) return false
    throw dataLoss('backup-damaged', `the file ${repository}/config is missing at ${this.#options.target.url}`)
  }

  /**
   * Checks that the target has the repository that `essaim backup enable` created. This detects, for example, a mount
   * point whose disk is not mounted.
   *
   * @throws failed-precondition `backup-target-empty`; the errors of `exists`
   */
  async requireEnabled(): Promise<void> {
    if (await this.exists(STATE)) return
    const advice = 'mount its disk, or start again with "essaim backup enable --to"'
    throw failedPrecondition(
      'backup-target-empty',
      `${this.#options.target.url} has no backups of a cluster; ${advice}`,
    )
  }

  /**
   * Creates the repository if it is missing, and removes stale locks.
   *
   * @throws internal `program-failed`; the errors of `exists`
   */
  async prepare(repository: string): Promise<void> {
    if (await this.exists(repository)) {
      const isLocked = (await this.target.list(`${repository}/locks`)).length > 0
      if (isLocked) await this.withRestic(repository, 'manage', (restic) => restic.unlock())
      return
    }
    // An interrupted `restic init` leaves a key that would not match the new repository, so old keys must be removed.
    const keys = await this.target.list(`${repository}/keys`)
    // Check again first, because the target may have failed briefly. Deleting the keys of an existing repository would
    // make its backups permanently unreadable.
    if (keys.length > 0 && (await this.exists(repository))) return
    for (const { name } of keys) await this.target.remove(`${repository}/keys/${name}`)
    await this.withRestic(repository, 'manage', (restic) => restic.init())
  }

  /**
   * Returns the ids of the repository's snapshots.
   *
   * @throws unavailable `backup-target`
   */
  async snapshotIds(repository: string): Promise<ReadonlySet<string>> {
    return new Set((await this.target.list(`${repository}/snapshots`)).map(({ name }) => name))
  }
}
