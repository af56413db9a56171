/**
 * Copies the files of a volume with rsync, within this node or from another one. Each rsync is confined to its folders.
 * Owners, modes, modification times, extended attributes, ACLs, hard links, holes and special files are kept.
 */
import { once } from 'node:events'
import { readdir, statfs } from 'node:fs/promises'
import type { Duplex } from 'node:stream'
import type { Clock } from '../../shared/base/clock.ts'
import { invalidArgument } from '../../shared/base/errors.ts'
import { READ_FILES, runConfined, withSysAdmin, WRITE_FILES, type FileRights } from '../confined/index.ts'
import { changedFiles, markPass, truncateOutdated, type PassMark } from './changed-files.ts'

const OPTIONS = [
  ...['--archive', '--hard-links', '--acls', '--xattrs', '--sparse', '--numeric-ids'],
  // Deleting first frees space, and lets a file take the place of a folder.
  ...['--delete-before', '--force'],
  // Compares times with their nanoseconds.
  '--modify-window=-1',
]
/** Prints a line for each difference, and changes nothing. */
const COMPARING_OPTIONS = ['--dry-run', '--itemize-changes', '--recursive', '--links', '-D', '--checksum', '--delete']
/** The magic numbers of btrfs and XFS. */
const REFLINK_FILE_SYSTEMS = [0x9123_683e, 0x5846_5342]
/** For both ends of a connection. */
const CONNECTION_OPTIONS = [
  // In seconds without any data. A busy rsync sends signs of life.
  '--timeout=300',
  '--compress-level=1',
]
/** Without compression, holes would travel as zeros. */
const RECEIVER_OPTIONS = ['--compress', '--info=progress2', '--no-human-readable', '--outbuf=N', '--blocking-io']
/** rsync's exit codes for files that have changed or vanished while it read them. */
const CHANGED_WHILE_READ = [23, 24]

/**
 * The "remote shell" of the receiving rsync. It sends the sender's command line as the first line on descriptor 3, and
 * then connects rsync to that descriptor. Unlike sh, bash needs no /dev/null for this.
 */
const SHELL = `bash --norc -c 'echo "$*" >&3; cat <&0 >&3 & exec cat <&3'`
/** The part of that line that depends on rsync's version: one-letter options, and after `e.` what the receiver supports. */
const SENDER_FLAGS = /^rsync --server --sender (-[a-zA-Z]+e[\d.]+[a-zA-Z]*) /
const LINE_LIMIT = 1_000
const LINE_TIMEOUT_MS = 60_000

export interface PassOptions {
  /** Containers may be writing to the source, so files that change or vanish are no error. */
  readonly live: boolean
  /** Also copies `trusted.*` attributes, which only containers with CAP_SYS_ADMIN can have set. */
  readonly privileged?: boolean
  readonly signal: AbortSignal
}

const withPrivilege = (rights: FileRights, { privileged }: Omit<PassOptions, 'live'>): FileRights =>
  privileged === true ? withSysAdmin(rights) : rights

/**
 * Makes `target` equal to `source`, and returns the mark for the next pass. The last pass must not be `live`.
 *
 * @param options.since the mark of the last pass that succeeded. Without it, all files in `target` are compared.
 */
export async function copyFolder(
  source: string,
  target: string,
  options: PassOptions & { readonly since: PassMark | undefined; readonly clock: Clock },
): Promise<PassMark> {
  // A new mark syncs the whole file system, which frozen containers must not wait for. The old one stays valid.
  const mark = options.live || options.since === undefined ? await markPass(source, options.clock) : options.since
  await truncateOutdated(target, changedFiles(source, options.since, options.clock))
  if (options.since === undefined) await maybeShareBlocks(source, target, options)
  const rsync = runConfined({
    command: ['rsync', ...OPTIONS, '/source/', '/volume/'],
    mounts: [
      { source, target: '/source' },
      { source: target, target: '/volume', writable: true },
    ],
    rights: withPrivilege(WRITE_FILES, options),
    tolerated: options.live ? CHANGED_WHILE_READ : [],
    signal: options.signal,
  })
  rsync.stdout.resume()
  await rsync.ended
  return mark
}

/** Fills an empty folder with reflinks, which take no space. rsync cannot make them, and corrects what this leaves out. */
async function maybeShareBlocks(source: string, target: string, options: PassOptions): Promise<void> {
  const [from, to] = await Promise.all([statfs(source), statfs(target)])
  if (from.type !== to.type || !REFLINK_FILE_SYSTEMS.includes(to.type) || (await readdir(target)).length > 0) return
  const copy = runConfined({
    command: ['cp', '--archive', '--reflink=auto', '--no-target-directory', '/source', '/volume'],
    mounts: [
      { source, target: '/source' },
      { source: target, target: '/volume', writable: true },
    ],
    rights: withPrivilege(WRITE_FILES, options),
    tolerated: [1],
    signal: options.signal,
  })
  copy.stdout.resume()
  await copy.ended
}

/** Compares the names, types and contents in two folders. Times, owners and modes do not count. This reads all files. */
export async function hasSameFiles(left: string, right: string, signal: AbortSignal): Promise<boolean> {
  const rsync = runConfined({
    command: ['rsync', ...COMPARING_OPTIONS, '/left/', '/right/'],
    mounts: [
      { source: left, target: '/left' },
      { source: right, target: '/right' },
    ],
    rights: READ_FILES,
    signal,
  })
  let isSame = true
  for await (const _differences of rsync.stdout) isSame = false
  await rsync.ended
  return isSame
}

/** Makes `folder` equal to the folder that `sendFolder` offers at the other end. Destroys the connection at the end. */
export async function receiveFolder(
  connection: Duplex,
  folder: string,
  options: PassOptions & { progress(copiedBytes: number): void },
): Promise<void> {
  const rsync = runConfined({
    command: [
      'rsync',
      ...OPTIONS,
      ...CONNECTION_OPTIONS,
      ...RECEIVER_OPTIONS,
      '--rsh',
      SHELL,
      'owner:/volume/',
      '/volume/',
    ],
    mounts: [{ source: folder, target: '/volume', writable: true }],
    rights: withPrivilege(WRITE_FILES, options),
    tolerated: options.live ? CHANGED_WHILE_READ : [],
    socket: true,
    signal: options.signal,
  })
  const socket = rsync.socket as Duplex
  rsync.stdout.setEncoding('latin1').on('data', (text: string) => {
    const bytes = [...text.matchAll(/\r *(\d{1,15}) +\d+%/g)].at(-1)?.[1]
    if (bytes !== undefined) options.progress(Number(bytes))
  })
  connection.on('error', () => undefined).on('close', () => socket.end())
  socket.pipe(connection).pipe(socket)
  try {
    await rsync.ended
  } finally {
    connection.destroy()
  }
}

/**
 * Sends a folder to `receiveFolder`. The receiver learns from rsync's protocol whether all files were read.
 * @throws invalid-argument `bad-request`
 */
export async function sendFolder(
  connection: Duplex,
  folder: string,
  options: Omit<PassOptions, 'live'>,
): Promise<void> {
  const flags = SENDER_FLAGS.exec(await readLine(connection, options.signal))?.[1]
  if (flags === undefined) throw invalidArgument('bad-request', 'the receiver of a volume did not start rsync')
  const rsync = runConfined({
    command: ['rsync', '--server', '--sender', flags, '--numeric-ids', ...CONNECTION_OPTIONS, '.', '/volume/'],
    mounts: [{ source: folder, target: '/volume' }],
    rights: withPrivilege(READ_FILES, options),
    tolerated: CHANGED_WHILE_READ,
    signal: options.signal,
  })
  connection.on('error', () => undefined)
  connection.on('close', () => {
    rsync.stdin.end()
    rsync.stdout.destroy()
  })
  connection.pipe(rsync.stdin)
  rsync.stdout.pipe(connection)
  await rsync.ended
}

/** Returns the first line, and leaves the rest in the stream. Returns '' if it is too long. */
async function readLine(stream: Duplex, signal: AbortSignal): Promise<string> {
  const limited = AbortSignal.any([signal, AbortSignal.timeout(LINE_TIMEOUT_MS)])
  for (let line = ''; line.length < LINE_LIMIT;) {
    const byte = stream.read(1) as Buffer | null
    if (byte === null) await once(stream, 'readable', { signal: limited })
    else if (byte[0] === 0x0a) return line
    else line += byte.toString('latin1')
  }
  return ''
}
