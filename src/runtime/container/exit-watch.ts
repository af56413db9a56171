/**
 * Detects that containers have exited. conmon writes each exit code to a file named after the container's id, and one
 * inotify watch covers the directory.
 */
import { mkdirSync, readdirSync, readFileSync, unlinkSync } from 'node:fs'
import { join } from 'node:path'
import { bestEffortSync } from '../../shared/base/best-effort.ts'
import { unlessErrno } from '../../shared/base/errors.ts'
import { watchDirectory } from '../../shared/base/directory-watch.ts'
import { pathExists } from '../../shared/base/read-state.ts'

const CONTAINER_ID = /^[0-9a-f]{64}$/

export class ExitWatch {
  readonly #directory: string
  readonly #onExit: (containerId: string, exitCode: number) => void
  #unwatch: (() => void) | undefined
  readonly #seen = new Set<string>()

  /** @param onExit called once for each exit file, and again only after the file was discarded */
  constructor(directory: string, onExit: (containerId: string, exitCode: number) => void) {
    this.#directory = directory
    this.#onExit = onExit
  }

  start(): void {
    if (this.#unwatch) return
    mkdirSync(this.#directory, { recursive: true, mode: 0o700 })
    this.#unwatch = watchDirectory(this.#directory, (_, name) => {
      // An event without a name means that events were lost: scan all files.
      if (name === null) bestEffortSync('list the exit files', () => this.scan())
      else if (CONTAINER_ID.test(name)) this.#check(name)
    })
    this.scan()
  }

  stop(): void {
    this.#unwatch?.()
    this.#unwatch = undefined
  }

  /** Looks for exit files that were written while the directory was not watched. */
  scan(): void {
    for (const name of readdirSync(this.#directory)) if (CONTAINER_ID.test(name)) this.#check(name)
  }

  /** Returns the exit code of a container that has ended; undefined when there is no exit file. */
  exitCode(containerId: string): number | undefined {
    const file = join(this.#directory, containerId)
    if (!pathExists(file)) return undefined
    const code = Number.parseInt(readFileSync(file, 'utf8'), 10)
    return Number.isNaN(code) ? undefined : code
  }

  /** Deletes the exit file, before the container starts again or when it is removed. */
  discard(containerId: string): void {
    this.#seen.delete(containerId)
    const file = join(this.#directory, containerId)
    // Usually there is no file, and this check costs less than an exception.
    if (!pathExists(file)) return
    unlessErrno(['ENOENT'], () => unlinkSync(file))
  }

  /** After a failure, the engine's regular check of processes finds the exit. */
  #check(containerId: string): void {
    if (this.#seen.has(containerId)) return
    bestEffortSync('read an exit file', () => {
      const code = this.exitCode(containerId)
      if (code === undefined) return
      this.#seen.add(containerId)
      this.#onExit(containerId, code)
    })
  }
}
