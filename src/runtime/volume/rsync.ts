/**
 * Copies the files of a volume with rsync, within this node or from another one. Each rsync is confined to its
 * directories. Owners, modes, modification times, extended attributes, ACLs, hard links, holes and special files are
 * kept.
 */
import { once } from 'node:events'
import { statfs } from 'node:fs/promises'
import type { Duplex } from 'node:stream'
import { hasCode, invalidArgument, resourceExhausted } from '../../shared/base/errors.ts'
import {
  READ_FILES,
  runConfined,
  withSysAdmin,
  WRITE_FILES,
  type ConfinedProgram,
  type ConfinedRequest,
  type FilePrivileges,
} from '../confined/index.ts'
import { readEntries, removeEntry, sealTree } from '../tree/index.ts'

const OPTIONS = [
  ...['--archive', '--hard-links', '--acls', '--xattrs', '--sparse', '--numeric-ids'],
  // Deleting first frees space, and lets a file take the place of a directory.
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
/** The receiver gets the sender's errors. Otherwise it would only see a lost connection, and retry. */
const SENDER_OPTIONS = ['--numeric-ids', '--no-msgs2stderr']
/** rsync's exit codes for files that have changed or vanished while it read them. */
const CHANGED_WHILE_READ = [23, 24]

/**
 * The "remote shell" of the receiving rsync. It sends the sender's command line as the first line on descriptor 3, and
 * then connects rsync to that descriptor. Unlike sh, bash needs no /dev/null for this.
 */
const SHELL = `bash --norc -c 'echo "$*" >&3; cat <&0 >&3 & exec cat <&3'`
/**
 * The part of that line that depends on rsync's version: one-letter options, and after `e.` what the receiver supports.
 */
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

/**
 * rsync reaches ACLs and attributes relative to open directories. Before Linux 6.13 that works only through
 * /proc/self/fd, and the sandbox's filter hides the newer calls, so that all kernels behave the same.
 */
const runWithProc = (request: ConfinedRequest): ConfinedProgram => runConfined({ ...request, proc: true })

const withPrivilege = (privileges: FilePrivileges, { privileged }: Omit<PassOptions, 'live'>): FilePrivileges =>
  privileged === true ? withSysAdmin(privileges) : privileges

/**
 * Makes `target` equal to a directory that nothing changes meanwhile. What `target` had before is deleted.
 *
 * @param prefill writes files that rsync cannot copy. rsync keeps those that have the right size and modification time
 */
export async function copyDirectory(
  source: string,
  target: string,
  options: Omit<PassOptions, 'live'>,
  prefill?: () => Promise<void>,
): Promise<void> {
  const run = async (command: readonly string[], tolerated: readonly number[] = []): Promise<void> => {
    const mounts = [
      { source, target: '/source' },
      { source: target, target: '/volume', writable: true },
    ]
    const privileges = withPrivilege(WRITE_FILES, options)
    const program = runWithProc({ command, mounts, privileges, tolerated, signal: options.signal })
    program.stdout.resume()
    await program.ended
  }
  await emptyDirectory(target)
  if (prefill) await prefill()
  // Reflinks take no space. rsync cannot make them, and corrects what cp leaves out.
  else if (await canShareBlocks(source, target))
    await run(['cp', '--archive', '--reflink=auto', '--no-target-directory', '/source', '/volume'], [1])
  await run(['rsync', ...OPTIONS, '/source/', '/volume/'])
}

async function emptyDirectory(directory: string): Promise<void> {
  using tree = sealTree(directory, 'write')
  for await (const name of readEntries(tree.fd)) await removeEntry(tree.fd, name)
}

async function canShareBlocks(source: string, target: string): Promise<boolean> {
  const [from, to] = await Promise.all([statfs(source), statfs(target)])
  return from.type === to.type && REFLINK_FILE_SYSTEMS.includes(to.type)
}

/** rsync reads a backslash as an escape only in a pattern with a wildcard. */
const toPattern = (path: string): string => (/[*?[]/.test(path) ? path.replace(/[*?[\\]/g, '\\$&') : path)

/**
 * Compares the names, types and contents in two directories. Times, owners and modes do not count. This reads all
 * files.
 *
 * @param ignored relative paths, as byte strings
 */
export async function hasSameFiles(
  left: string,
  right: string,
  signal: AbortSignal,
  ignored: readonly string[] = [],
): Promise<boolean> {
  const rsync = runWithProc({
    command: ['rsync', ...COMPARING_OPTIONS, '--from0', '--exclude-from=-', '/left/', '/right/'],
    mounts: [
      { source: left, target: '/left' },
      { source: right, target: '/right' },
    ],
    privileges: READ_FILES,
    signal,
  })
  rsync.stdin.end(ignored.map((path) => `/${toPattern(path)}\0`).join(''), 'latin1')
  let isSame = true
  for await (const _differences of rsync.stdout) isSame = false
  await rsync.ended
  return isSame
}

/**
 * Makes `directory` equal to the directory that `sendDirectory` offers at the other end. Destroys the connection at the
 * end.
 *
 * @throws internal `program-failed`; resource-exhausted `no-memory` if a node cannot spare what rsync needs
 */
export async function receiveDirectory(
  connection: Duplex,
  directory: string,
  options: PassOptions & { progress(copiedBytes: number): void },
): Promise<void> {
  const rsync = runWithProc({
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
    mounts: [{ source: directory, target: '/volume', writable: true }],
    privileges: withPrivilege(WRITE_FILES, options),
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
  } catch (cause) {
    // The limit that was reached may be the sender's.
    if (!hasCode(cause, 'no-memory') || cause.facts['limitBytes'] === undefined) throw cause
    throw resourceExhausted('no-memory', 'rsync needs more memory than one of the two nodes can spare', { cause })
  } finally {
    connection.destroy()
  }
}

/**
 * Sends a directory to `receiveDirectory`. The receiver learns from rsync's protocol whether all files were read.
 * @throws invalid-argument `bad-request`
 */
export async function sendDirectory(
  connection: Duplex,
  directory: string,
  options: Omit<PassOptions, 'live'>,
): Promise<void> {
  const flags = SENDER_FLAGS.exec(await readLine(connection, options.signal))?.[1]
  if (flags === undefined) throw invalidArgument('bad-request', 'the receiver of a volume did not start rsync')
  const rsync = runWithProc({
    command: ['rsync', '--server', '--sender', flags, ...SENDER_OPTIONS, ...CONNECTION_OPTIONS, '.', '/volume/'],
    mounts: [{ source: directory, target: '/volume' }],
    privileges: withPrivilege(READ_FILES, options),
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
