/**
 * Limits the memory of helper programs, and recognises a program that has failed for lack of it.
 *
 * A container decides how much memory a program needs to read its files: hard links that take 1 MB on disk can cost
 * restic a gigabyte. A fixed limit would stop large volumes, so the limit is what the node can spare.
 */
import { resourceExhausted, type EssaimError } from '../../shared/base/errors.ts'
import { readKernelFile } from '../../shared/base/read-state.ts'
import { Cgroups } from '../container/cgroups.ts'
import { readMemoryRoom } from '../container/memory-room.ts'
import type { SandboxSpec } from './contract.ts'

const MIB = 2 ** 20
/** Stays free. With less, a node may begin to kill processes of its containers (src/shared/memory). */
const RESERVE_BYTES = 128 * MIB
/** Enough for restic on an ordinary volume, so that a full node still tries its backups. The OOM score protects it. */
const DEFAULT_MIN_BYTES = 384 * MIB
/** The limit also counts what a program reserves and never uses. For Node.js, that is half of this. */
export const NODE_MIN_MEMORY_BYTES = 1_024 * MIB
/** The same for restic and rclone. */
const GO_UNUSED_BYTES = 128 * MIB
/** Go's limit is soft, and its heap has gaps. */
const GO_HEAP_SHARE = 0.8

/** Reading the mounts takes long on a node with many containers, and the memory hierarchy never moves. */
let cgroups: Cgroups | undefined

/** Returns how many bytes a helper could take now. It may be negative. @throws the system's error */
export function readSpareMemory(): number {
  cgroups ??= Cgroups.read()
  return readMemoryRoom(cgroups, '/').freeBytes - RESERVE_BYTES
}

/** Returns the limit for each process of a sandbox, in bytes. */
export function chooseMemoryLimit(
  { minMemoryBytes = DEFAULT_MIN_BYTES, maxMemoryBytes = Infinity }: SandboxSpec,
  spareBytes: number,
): number {
  return Math.min(Math.max(spareBytes, minMemoryBytes), maxMemoryBytes)
}

/** Returns `GOMEMLIMIT`. Without it, a Go program would fail at its limit with garbage that it could have collected. */
export function formatGoLimit(limitBytes: number): string {
  return String(Math.floor(Math.max(0, limitBytes - GO_UNUSED_BYTES) * GO_HEAP_SHARE))
}

/** How a sandbox has ended. bwrap reports its program's signal as 128 plus the number. */
interface ProgramEnd {
  readonly program: string
  readonly code: number | null
}

/** What a program prints when an allocation fails, and the ends that make the text credible. */
interface OutOfMemorySign {
  readonly text: RegExp
  fits(end: ProgramEnd): boolean
}

/**
 * At `RLIMIT_DATA` the kernel only refuses an allocation, and records nothing. So a program's words are needed. But its
 * errors also quote a container's file names, and a name can imitate those words. A text therefore counts only with an
 * end that no file name can cause, or from a program that escapes the line breaks in names.
 */
const OUT_OF_MEMORY: readonly OutOfMemorySign[] = [
  // Only Go's runtime ends restic with 2.
  {
    text: /^(fatal error: .*(out of memory|cannot allocate memory)|runtime\/cgo: pthread_create failed)/m,
    fits: ({ code }) => code === 2,
  },
  // Node.js aborts.
  { text: /^(FATAL ERROR:|# Fatal) .*out of memory/m, fits: ({ code }) => code === null || code > 128 },
  { text: /^(\[\w+\]|ERROR:) out of memory/m, fits: ({ program }) => program === 'rsync' },
  { text: /^cp: memory exhausted$/m, fits: ({ program }) => program === 'cp' },
  { text: /^xz: \(stdin\): Cannot allocate memory$/m, fits: ({ program }) => program === 'xz' },
]

/** Longer than each of these texts. */
const MAX_LINE_LENGTH = 1_000

/** Reads all of a program's error output, because Go prints long stack traces after its message. */
export class OutOfMemoryWatch {
  readonly #seen = new Set<OutOfMemorySign>()
  /** The start of the line that the output has reached. */
  #openLine = ''

  read(text: string): void {
    const lines = this.#openLine + text
    for (const sign of OUT_OF_MEMORY) if (sign.text.test(lines)) this.#seen.add(sign)
    this.#openLine = lines.slice(lines.lastIndexOf('\n') + 1).slice(0, MAX_LINE_LENGTH)
  }

  /** Returns whether the program has failed because it reached its limit. */
  explains(end: ProgramEnd): boolean {
    return this.#seen.values().some((sign) => sign.fits(end))
  }
}

/** Returns whether a sandbox was ended by SIGKILL. */
export const wasKilled = (code: number | null, signal: NodeJS.Signals | null): boolean =>
  code === 137 || signal === 'SIGKILL'

/**
 * Returns how many processes the kernel has killed for lack of memory since the machine started. That is the only sign
 * if it kills one of a program's further processes: rsync then just reports a broken pipe.
 */
export const countKernelKills = (): number =>
  Number(/^oom_kill (\d+)$/m.exec(readKernelFile('/proc/vmstat') ?? '')?.[1] ?? 0)

export function toLimitError({ command, maxMemoryBytes }: SandboxSpec, limitBytes: number): EssaimError {
  const size = `${Math.floor(limitBytes / MIB)} MiB`
  const limit = limitBytes === maxMemoryBytes ? `its limit of ${size}` : `the ${size} that the node can spare`
  return resourceExhausted('no-memory', `${command[0] ?? ''} needs more memory than ${limit}`, {
    facts: { limitBytes },
    hint: 'free memory on the node, or reduce the number of files',
  })
}

export const toKillError = (program: string): EssaimError =>
  resourceExhausted('no-memory', `${program} was killed, probably because the node ran out of memory`)
