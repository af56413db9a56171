/**
 * Unpacks an archive with GNU tar into a private directory. tar never sees the archive itself, only a rewritten one
 * (shared/tar/rewriter.ts). It is stopped as soon as the disk is full.
 *
 * tar runs in a sandbox in which only this directory is writable, because its own protection is not enough. It creates
 * links that point outside last, and recognises files by their inode numbers, which ext4 reuses. So an archive could
 * make it set the mode of a replaced directory through a link, on any file of the host.
 */
import { spawn, type ChildProcessByStdio } from 'node:child_process'
import { closeSync } from 'node:fs'
import { Socket } from 'node:net'
import { createInterface } from 'node:readline'
import type { Readable, Writable } from 'node:stream'
import {
  failedPrecondition,
  hasCode,
  internalError,
  invalidArgument,
  isSystemError,
  messageOf,
  resourceExhausted,
  systemErrorCode,
} from '../../shared/base/errors.ts'
import { whenSettled } from '../../shared/base/lifecycle.ts'
import { killGroup } from '../../shared/base/process-group.ts'
import { guardSpawn } from '../../shared/base/program.ts'
import { drained } from '../../shared/base/streams.ts'
import { ownDirectory, prepareSandbox, wasKilled, type SandboxSpec } from '../confined/index.ts'
import { decompress } from './compression.ts'
import { DeferredDevices } from './devices.ts'
import { openSocketPair } from './linux/syscalls.ts'
import type { TarHeader } from '../../shared/tar/parser.ts'
import { TarRewriter } from '../../shared/tar/rewriter.ts'

export interface ExtractRequest {
  /** The archive, compressed or not. */
  readonly archive: Readable
  /** A directory that no other process writes to, because tar would follow links in it. */
  readonly directory: string
  readonly options: readonly string[]
  /** Start of the error messages. */
  readonly errorPrefix: string
  /** Called with each chunk of uncompressed bytes. */
  readonly tap?: (chunk: Buffer) => Promise<void> | undefined
  /** Called for each entry, with names as byte strings. It can refuse the archive by throwing. */
  readonly onEntry?: (header: TarHeader) => void
  readonly signal?: AbortSignal | undefined
}

type TarProcess = ChildProcessByStdio<null, Readable, Readable>

interface RunningTar {
  readonly tar: TarProcess
  /** Its standard input, which is destroyed when the process has exited. */
  readonly input: Writable
}

/**
 * tar's messages for a full disk or quota. tar would otherwise continue with the next file until the end of the
 * archive.
 */
const FULL = /No space left on device|Disk quota exceeded|Wrote only \d+ of \d+ bytes/
/** By default, tar reads and writes only 10 KiB at a time. */
const RECORDS = ['--record-size=256K', '--read-full-records']
/**
 * This much may wait for tar, so that it works while the next bytes are received and hashed. It must wait in the
 * kernel: Node passes on its own queue only between two turns of the event loop.
 */
const QUEUED_BYTES = 2 << 20
/**
 * tar keeps every directory in memory until the end, with its name and attributes. This is enough for about half a
 * million of them.
 */
const MAX_MEMORY_BYTES = 256 << 20
/** essaimd kills the whole sandbox. A kill of tar alone comes from elsewhere. */
const KERNEL_KILL = 'SIGKILL, probably because the node ran out of memory'
/** The launcher's exit codes for a program that it cannot run. */
const NOT_STARTED = [126, 127]
/** The directory's path in the sandbox. */
const TARGET = '/essaim-target'
const TAR_OPTIONS = [
  ...['--extract', '--file=-', `--directory=${TARGET}`, '--numeric-owner', '--preserve-permissions'],
  // Creates all links immediately, so that the last entry of a name counts, as in Docker.
  '--absolute-names',
]
/** Only this many characters of tar's messages are kept. */
const MAX_ERROR_LENGTH = 2_000

/**
 * Extracts an archive. Nothing outside the directory is changed. When this function returns or throws, tar has ended.
 *
 * @throws invalid-argument `bad-archive`; resource-exhausted `no-space`; failed-precondition `tar-missing`; internal
 * `tar-killed`; the signal's reason; errors of `tap` and `onEntry`
 */
export async function extract(request: ExtractRequest): Promise<void> {
  // The archive may fail while the directory is prepared. `decompress` then finds the error in the stream.
  request.archive.on('error', () => undefined)
  const devices = new DeferredDevices()
  await runTar(request, new TarRewriter(request.onEntry, (member) => devices.defer(member)))
  await devices.create(request.directory, request.signal).catch((cause: unknown) => {
    request.signal?.throwIfAborted()
    throw systemErrorCode(cause) === 'ENOSPC'
      ? resourceExhausted('no-space', `${request.errorPrefix}no space left on device`, { cause })
      : invalidArgument('bad-archive', `${request.errorPrefix}cannot create a device: ${messageOf(cause)}`, { cause })
  })
}

async function runTar(request: ExtractRequest, rewriter: TarRewriter): Promise<void> {
  using directory = await ownDirectory(request.directory, TARGET)
  const { stream } = await decompress(request.archive)
  const command = ['tar', ...TAR_OPTIONS, ...RECORDS, ...request.options]
  const { tar, input } = startTar({ ...directory, command, maxMemoryBytes: MAX_MEMORY_BYTES })
  const outcome = tarOutcome(tar, request.errorPrefix)
  try {
    for await (const chunk of stream as AsyncIterable<Buffer>) {
      request.signal?.throwIfAborted()
      const parts = rewriter.feed(chunk)
      await request.tap?.(chunk)
      // If tar has failed, `outcome` throws here.
      if (!input.writable) await outcome
      input.cork()
      for (const part of parts) input.write(part)
      input.uncork()
      if (input.writableNeedDrain && input.writableLength > 0) await drained(input)
    }
    input.end(rewriter.finish())
    await outcome
  } catch (error) {
    kill(tar)
    stream.destroy()
    // A full disk makes tar exit, which breaks the pipe. Report tar's own error instead of the broken pipe.
    await outcome.catch((tarError: unknown) => {
      if (isSystemError(error) && !hasCode(tarError, 'tar-killed')) throw tarError
    })
    throw error
  }
}

function startTar(sandbox: SandboxSpec): RunningTar {
  const { reader, writer } = openSocketPair(QUEUED_BYTES)
  const input = new Socket({ fd: writer, readable: false }).on('error', () => undefined)
  try {
    using launch = prepareSandbox(sandbox)
    const tar = guardSpawn(
      spawn(launch.program, launch.args, {
        detached: true,
        stdio: [reader, 'pipe', 'pipe', 'ignore', ...launch.descriptors],
        env: launch.env,
      }),
    ) as TarProcess
    const close = (): void => void input.destroy()
    return { tar: tar.once('exit', close).once('error', close), input }
  } catch (error) {
    input.destroy()
    throw error
  } finally {
    closeSync(reader)
  }
}

/** After the exit, the group's id may belong to other processes. */
function kill(tar: TarProcess): void {
  if (tar.exitCode === null && tar.signalCode === null) killGroup(tar)
}

/** Rejects with tar's error message when tar fails. */
function tarOutcome(tar: TarProcess, errorPrefix: string): Promise<void> {
  let errorText = ''
  let full: string | undefined
  createInterface({ input: tar.stderr }).on('line', (line) => {
    if (errorText.length < MAX_ERROR_LENGTH) errorText += `${line}\n`
    if (full !== undefined || !FULL.test(line)) return
    full = line
    kill(tar)
  })
  const outcome = new Promise<void>((resolve, reject) => {
    tar.once('error', (cause) => reject(tarMissing(messageOf(cause))))
    tar.once('close', (code, signal) => {
      if (full !== undefined)
        reject(resourceExhausted('no-space', `${errorPrefix}${withoutName(full)}: no space left on device`))
      else if (code === 0) resolve()
      else if ((signal !== null || wasKilled(code, signal)) && errorText === '')
        reject(internalError('tar-killed', `${errorPrefix}tar was killed by ${signal ?? KERNEL_KILL}`))
      else if (NOT_STARTED.includes(code ?? 0) || /^(bwrap|nsenter|setpriv): /.test(errorText))
        reject(tarMissing(errorText.trim()))
      else {
        const problem = errorText.split('\n').find((line) => line !== '') ?? ''
        reject(
          invalidArgument(
            'bad-archive',
            errorPrefix + (withoutName(problem) || `tar exited with status ${String(code)}`),
          ),
        )
      }
    })
  })
  void whenSettled(outcome)
  return outcome
}

const tarMissing = (why: string): Error =>
  failedPrecondition('tar-missing', `cannot run tar: ${why}`, { hint: 'install GNU tar, bubblewrap and util-linux' })

const withoutName = (line: string): string =>
  line.replace(/^tar: /, '').replace(/: (No space left on device|Disk quota exceeded)$/, '')
