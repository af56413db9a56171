/**
 * Holds a program in a sealed memory file. Nobody can write to this file, not even through /proc/<pid>/exe of a process
 * that runs it.
 *
 * crun runs itself again from a protected copy unless it already runs from one (CVE-2019-5736). That costs a second
 * exec with dynamic linking, three mount calls and a file: a fifth of a start's CPU time. crun itself suggests a shared
 * sealed copy to avoid this.
 *
 * The copy also gets no AppArmor profile. Under `no-new-privileges`, crun would stack its own on the container's.
 * Docker's profile, which may be the one that is loaded, then forbids signals within the container.
 */
import { closeSync, readFileSync, statSync, writeSync } from 'node:fs'
import { messageOf } from '../../shared/base/errors.ts'
import type { Logger } from '../../shared/base/logger.ts'
import { runProgram } from '../../shared/base/program.ts'
import { makeMemoryFile, sealFile } from './libc.ts'

/** Timeout for the program to print its version. */
const TRIAL_TIMEOUT_MS = 5_000

export class SealedProgram {
  readonly #path: string
  #copy: { readonly path: string; readonly identity: string } | undefined

  constructor(path: string) {
    this.#path = path
  }

  /**
   * Creates the copy and tests it. If the machine cannot run programs from memory, the program's own path stays in use.
   */
  async prepare(logger: Logger): Promise<void> {
    if (this.#copy !== undefined) return
    const identity = readIdentity(this.#path)
    if (identity === undefined) return
    let fd: number | undefined
    try {
      fd = sealCopy(this.#path)
      const path = toPath(fd)
      await runProgram(path, ['--version'], { timeoutMs: TRIAL_TIMEOUT_MS })
      this.#copy = { path, identity }
    } catch (error) {
      if (fd !== undefined) closeSync(fd)
      logger.debug({ program: this.#path, reason: messageOf(error) }, 'programs cannot be run from memory here')
    }
  }

  /** Path of the copy. It is made again after an upgrade of the program. Without a copy, the program's own path. */
  get path(): string {
    const identity = readIdentity(this.#path)
    if (this.#copy === undefined || identity === undefined) return this.#path
    // The earlier copy stays open, because a conmon may be about to run it.
    if (identity !== this.#copy.identity) this.#copy = { path: toPath(sealCopy(this.#path)), identity }
    return this.#copy.path
  }
}

/**
 * This path names the daemon's own descriptor, so no child has to inherit it. Once the program has been executed, it no
 * longer depends on the daemon.
 */
const toPath = (fd: number): string => `/proc/${process.pid}/fd/${fd}`

function sealCopy(path: string): number {
  const fd = makeMemoryFile(path)
  try {
    writeWhole(fd, readFileSync(path))
    sealFile(fd)
    return fd
  } catch (error) {
    closeSync(fd)
    throw error
  }
}

function writeWhole(fd: number, bytes: Buffer): void {
  for (let offset = 0; offset < bytes.length;) offset += writeSync(fd, bytes, offset)
}

function readIdentity(path: string): string | undefined {
  const stat = statSync(path, { throwIfNoEntry: false })
  return stat === undefined ? undefined : `${stat.dev}:${stat.ino}:${stat.size}:${stat.mtimeMs}`
}
