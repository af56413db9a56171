/** Opens the root file system of a running container, with all that is mounted in it. */
import { closeSync, constants, openSync, readlinkSync } from 'node:fs'
import { conflict } from '../../shared/base/errors.ts'
import { isAlive } from '../../runtime/container/index.ts'
import { hasRemoteMount, mayHang, runFileJob } from '../../runtime/file-jobs/index.ts'
import type { AccountFiles } from '../../runtime/spec/index.ts'
import { OPEN_DIRECTORY, readAccountsOnMount, sharedPathOf } from '../../runtime/tree/index.ts'
import { maybeCloneMount } from '../../runtime/userns/index.ts'
import type { Container } from '../container.ts'
import type { EngineContext } from '../context.ts'

/**
 * The root directory of a container's first process. If that process has called chroot(2), this is not the root of the
 * container.
 */
export class RunningRoot implements Disposable {
  readonly fd: number
  readonly #container: Container

  /** @throws conflict `container-not-running` */
  constructor(container: Container) {
    this.#container = container
    this.fd = this.#open('root', OPEN_DIRECTORY)
  }

  get path(): string {
    return sharedPathOf(this.fd)
  }

  get isChrooted(): boolean {
    return readlinkSync(this.path) !== '/'
  }

  /**
   * Returns whether a system call below the root may hang. It also checks the sources on the host, because the mount
   * table of a process shows nothing outside its root.
   *
   * @throws conflict `container-not-running`
   */
  mayHang(): boolean {
    const hasRemote = this.#ask(hasRemoteMount)
    return hasRemote || this.#container.mounts.some(({ source }) => source.startsWith('/') && mayHang(source))
  }

  /**
   * Opens a copy of the container's mounts in which no device can be opened. The container's own filter of devices does
   * not apply to other processes. Before Linux 5.12, opens the root itself.
   *
   * @returns a descriptor that the caller closes
   * @throws conflict `container-not-running`
   */
  openInert(): number {
    using opened = new DisposableStack()
    const mountNamespaceFd = opened.adopt(this.#open('ns/mnt', constants.O_RDONLY), closeSync)
    const options = { mountNamespaceFd, isRecursive: true, isInert: true }
    return maybeCloneMount('/', options) ?? openSync(this.path, OPEN_DIRECTORY)
  }

  /** Opens an entry of the first process in /proc. */
  #open(entry: string, flags: number): number {
    using opened = new DisposableStack()
    const fd = this.#ask((pid) => openSync(`/proc/${pid}/${entry}`, flags))
    opened.adopt(fd, closeSync)
    // The pid may belong to another process now.
    const { process } = this.#container.progress
    if (process === undefined || !isAlive(process)) throw this.#notRunning()
    opened.move()
    return fd
  }

  /** Reads from /proc, where the process may disappear at any time. */
  #ask<T>(read: (pid: number) => T): T {
    const { process } = this.#container.progress
    if (process === undefined) throw this.#notRunning()
    try {
      return read(process.pid)
    } catch (cause) {
      throw this.#notRunning(cause)
    }
  }

  #notRunning(cause?: unknown): Error {
    return conflict('container-not-running', `container ${this.#container.id} is not running`, { cause })
  }

  [Symbol.dispose](): void {
    closeSync(this.fd)
  }
}

/** Reads the users and groups of a running container. @throws conflict `container-not-running` */
export async function accountsOf(
  { options: { clock } }: EngineContext,
  container: Container,
  signal?: AbortSignal,
): Promise<AccountFiles> {
  using root = new RunningRoot(container)
  // Avoid a file job, because every health check comes here. The job is needed only after chroot(2), or if /etc/passwd
  // or /etc/group is on another mount, such as a volume.
  const own = root.isChrooted ? undefined : readAccountsOnMount(root.fd)
  return own ?? (await runFileJob('readAccounts', root.path, { mayHang: root.mayHang(), clock, signal }))
}
