/**
 * Runs `rclone serve restic` for S3, SFTP and directory targets.
 *
 * rclone speaks HTTP/2 on its standard input and output, so it opens no port and exits with essaimd. If a directory is
 * on a file server that hangs, only rclone blocks. The sandbox has either network access or the target's directory,
 * never both.
 */
import { lookup } from 'node:dns/promises'
import { readFile } from 'node:fs/promises'
import { connect, constants, type ClientHttp2Session } from 'node:http2'
import { basename, dirname } from 'node:path'
import { Duplex } from 'node:stream'
import { setTimeout as delay } from 'node:timers/promises'
import type { BackupTarget } from '../../../../proto/gen/objects.ts'
import {
  failedPrecondition,
  hasCode,
  ignoreErrno,
  ignoreFailedLookup,
  isMachineError,
  messageOf,
  systemErrorCode,
  unavailable,
} from '../../../shared/base/errors.ts'
import { runProgram, type ProgramResult } from '../../../shared/base/program.ts'
import {
  asUser,
  isInstalled,
  runConfined,
  runConfinedToEnd,
  WRITE_FILES,
  type SandboxSpec,
} from '../../../runtime/confined/index.ts'
import { toHttp2Transport } from '../http2-transport.ts'
import type { TargetAddress } from './address.ts'
import { TARGET_SILENCE_MS, type RestReply, type RestRequest, type RestServer } from './contract.ts'
import { bodyOf } from './http2-body.ts'

type Confinement = Omit<SandboxSpec, 'command'>

const OFFLINE: Confinement = { privileges: asUser('backup'), env: { HOME: '/nonexistent', RCLONE_CONFIG: '' } }
const ONLINE: Confinement = { ...OFFLINE, network: true }
/** The path prefix under which the target's directory is mounted in the sandbox. */
const HOST = '/essaim-host'
const CA_FILE = '/run/ca.pem'
const HOST_KEYS_FILE = '/run/known_hosts'
/**
 * Prints the path, or its nearest existing parent. rclone creates the missing directories when it writes the first
 * file. The trailing `/.` triggers an automount.
 */
const FIND_EXISTING = 'until [ -d "$1/." ]; do set -- "$(dirname "$1")"; done; echo "$1"'

/** How long to wait for rclone's log message. The log uses a different pipe than the response, and may arrive later. */
const LOG_DELAY_MS = 200
const LOG_BYTES = 4_096
/** With the default of 64 KB, a download would cost two context switches for each such piece. */
const HTTP2_SETTINGS = { initialWindowSize: 1 << 20, maxFrameSize: 1 << 20 }
/** An exit status of rclone. In S3, only a bucket can be missing, and other directories are empty. */
const DIRECTORY_NOT_FOUND = 3
/** The environment variables that rclone inherits from essaimd. */
const INHERITED = /^(SSL_CERT_(FILE|DIR)|(https?|no)_proxy)$/i

/**
 * Starts rclone as a REST server for the target. Disposing of the result kills rclone.
 *
 * @throws failed-precondition `program-missing`; unavailable `backup-target`
 */
export async function startRclone(address: TargetAddress, target: BackupTarget): Promise<RestServer> {
  if (!isInstalled('rclone')) throw programMissing('rclone')
  const sandbox = await createConfinement(address, target)
  const root = address.kind === 'directory' ? HOST + address.path : `:${address.kind}:${address.path}`
  const stop = new AbortController()
  const command = ['rclone', 'serve', 'restic', '--stdio', '--cache-objects=false', root]
  const child = runConfined({ ...sandbox, command, signal: stop.signal })
  let log = ''
  child.stderr.on('data', (text: string) => (log = (log + text).slice(-LOG_BYTES)))
  // @ts-expect-error The types of Node.js 26 allow only web streams here, although its own streams work too.
  const pipes = Duplex.from({ readable: child.stdout, writable: child.stdin })
  const session = connect('http://rclone', {
    settings: HTTP2_SETTINGS,
    createConnection: () => toHttp2Transport(pipes),
  })
  session.once('connect', () => session.setLocalWindowSize(4 * HTTP2_SETTINGS.initialWindowSize))
  // Session errors can be ignored here, because each request receives them too.
  session.on('error', () => undefined)
  const inRoot = (path: string): string => (root.endsWith(':') ? root + path : `${root}/${path}`)
  return {
    send: (request) => send(session, request),
    hidesErrors: () => true,
    explainNotFound: (path) => explainNotFound(sandbox, inRoot(toStoredPath(path))),
    async explain() {
      await delay(LOG_DELAY_MS)
      // For a failed listing, the server logs only Go pointer values. Run `rclone lsf` to get the real reason.
      if (!lastMessage(log).includes('list failed')) return lastMessage(log)
      return run(sandbox, ['rclone', 'lsf', root]).then(() => lastMessage(log), messageOf)
    },
    ...(address.kind === 's3' && { createRoot: () => createBucketIfMissing(sandbox, address.path) }),
    ...(address.kind === 'sftp' && {
      rename: (from, to) => run(sandbox, ['rclone', 'moveto', inRoot(from), inRoot(to)]).then(() => undefined),
    }),
    ...(address.kind === 'directory' && {
      rename: (from, to) => run(sandbox, ['mv', '-T', inRoot(from), inRoot(to)]).then(() => undefined),
      sync: (path) => run(sandbox, ['sync', ...withParents(path).map(inRoot)]).then(() => undefined),
    }),
    async [Symbol.asyncDispose]() {
      session.destroy()
      stop.abort()
    },
  }
}

/**
 * rclone's server responds with 404 to any error of a read, and logs nothing. So a listing decides whether the file
 * exists, and a download of one byte gets the target's own error.
 */
async function explainNotFound(sandbox: Confinement, file: string): Promise<string | undefined> {
  const selection = ['--max-depth=1', `--include=/${basename(file)}`, dirname(file)]
  const listing = start(sandbox, ['rclone', 'lsf', '--files-only', ...selection])
  if ((await listing).exitCode === DIRECTORY_NOT_FOUND || (await toOutput('rclone', listing)) === '') return undefined
  const download = run(sandbox, ['rclone', 'cat', '--count=1', '--discard', ...selection])
  return download.then(() => 'the file exists, but the request has failed', messageOf)
}

/** @param path starts with the bucket's name */
async function createBucketIfMissing(sandbox: Confinement, path: string): Promise<void> {
  const { exitCode } = await start(sandbox, ['rclone', 'lsf', `:s3:${path}`])
  if (exitCode === DIRECTORY_NOT_FOUND)
    await run(sandbox, ['rclone', 'mkdir', '--s3-no-check-bucket=false', `:s3:${path}`])
}

/** At the target, a pack is in a subdirectory that is named after the first two digits of its hash. */
const toStoredPath = (path: string): string => path.replace(/\/data\/(..)/, '/data/$1/$1')

/** Returns a file's path in a directory target, followed by all its parent directories. */
function withParents(path: string): readonly string[] {
  const paths = [toStoredPath(path)]
  for (let last = paths[0] ?? '.'; last !== '.'; paths.push(last)) last = dirname(last)
  return paths
}

function send(session: ClientHttp2Session, { method, path, headers, body }: RestRequest): Promise<RestReply> {
  return new Promise((resolve, reject) => {
    const stream = session.request({ ...headers, ':method': method, ':path': `/${path}` }, { endStream: !body })
    const cancel = (): void => stream.close(constants.NGHTTP2_CANCEL)
    stream.setTimeout(TARGET_SILENCE_MS, () => stream.destroy(new Error('it does not respond')))
    stream.on('error', reject).on('close', () => reject(new Error('rclone has ended')))
    stream.on('response', (reply) => {
      const size = Number(reply['content-length'])
      const received = bodyOf(stream, method === 'HEAD' ? 0 : size).once('close', cancel)
      resolve({ status: reply[':status'] ?? 0, size, body: received })
    })
    body?.on('error', cancel).pipe(stream)
  })
}

async function createConfinement(address: TargetAddress, target: BackupTarget): Promise<Confinement> {
  const env = await createEnvironment(address, target)
  const files = { [CA_FILE]: target.caPem, [HOST_KEYS_FILE]: `${target.hostKeys}\n` }
  if (address.kind !== 'directory')
    return { ...ONLINE, env, files: { ...files, ...(await resolveLocalName(address.host)) } }
  const search = runProgram('sh', ['-c', FIND_EXISTING, 'sh', address.path], { timeoutMs: TARGET_SILENCE_MS })
  const source = await toOutput('rclone', search)
  // Run as root: root owns the target's files, and a file server does not know Essaim's own users. Provide an empty
  // /dev/null, because rclone does not start without it, although it never writes to it.
  return {
    privileges: WRITE_FILES,
    env,
    files: { ...files, '/dev/null': '' },
    mounts: [{ source, target: HOST + source, writable: true }],
  }
}

/**
 * Resolves a local name such as `nas.local`, and returns an /etc/hosts file for it. Programs in the sandbox cannot
 * reach the host's services that resolve such names.
 */
async function resolveLocalName(host: string): Promise<Readonly<Record<string, string>>> {
  const found = /^[\w-]+(\.local)?$/i.test(host)
    ? ((await lookup(host, { all: true }).catch(ignoreFailedLookup)) ?? [])
    : []
  if (found.length === 0) return {}
  const known = (await readFile('/etc/hosts', 'utf8').catch(ignoreErrno('ENOENT'))) ?? ''
  return { '/etc/hosts': found.map(({ address }) => `${address} ${host}\n`).join('') + known }
}

/**
 * Returns rclone's options as environment variables. They contain secrets, and any user can read a process's arguments.
 */
async function createEnvironment(address: TargetAddress, target: BackupTarget): Promise<NodeJS.ProcessEnv> {
  const options: Record<string, string> = { low_level_retries: '2', retries: '1', contimeout: '15s' }
  if (target.caPem !== '') options['ca_cert'] = CA_FILE
  if (address.kind === 's3') {
    Object.assign(options, {
      s3_provider: 'Other',
      s3_endpoint: address.origin,
      s3_region: target.region || (/^s3[.-]([\w-]+)\.amazonaws\.com$/.exec(address.host)?.[1] ?? ''),
      s3_access_key_id: target.user,
      s3_secret_access_key: target.password,
      // rclone would read each upload back by its version, which R2 answers with 501.
      s3_no_head: 'true',
      // rclone would try to create the bucket before an upload, which a key for one bucket may not do.
      s3_no_check_bucket: 'true',
    })
  } else if (address.kind === 'sftp') {
    Object.assign(options, {
      sftp_host: address.host,
      sftp_port: address.port,
      sftp_user: address.user,
      sftp_pass: target.password && (await run(OFFLINE, ['rclone', 'obscure', '-'], target.password)),
      sftp_key_pem: target.sshKey.replace(/\r?\n/g, '\\n'),
      sftp_known_hosts_file: HOST_KEYS_FILE,
      sftp_shell_type: 'none',
      sftp_disable_hashcheck: 'true',
      sftp_set_modtime: 'false',
    })
  }
  const inherited = Object.entries(process.env).filter(([name]) => INHERITED.test(name))
  const own = Object.entries(options).map(([name, value]) => [`RCLONE_${name.toUpperCase()}`, value] as const)
  return { ...OFFLINE.env, ...Object.fromEntries([...inherited, ...own]) }
}

/**
 * Fetches the current host keys of an SFTP server, as lines for `known_hosts`.
 *
 * @throws unavailable `backup-target`; failed-precondition `program-missing`
 */
export async function scanHostKeys({ host, port }: { readonly host: string; readonly port: string }): Promise<string> {
  const sandbox = { ...ONLINE, files: await resolveLocalName(host) }
  const keys = await run(sandbox, ['ssh-keyscan', '-T', '15', '-p', port, host]).catch((error: unknown) => {
    if (systemErrorCode(error) === 'program-missing') throw error
    return ''
  })
  if (keys === '') throw unavailable('backup-target', `no SSH server responds at ${host}, port ${port}`)
  return keys
}

function lastMessage(log: string): string {
  const line = log.split(/^(?=\d{4}\/)/m).at(-1) ?? ''
  return line
    .replaceAll(HOST, '')
    .replace(/^[\d/]+ [\d:]+ (ERROR : )?/, '')
    .replace(/^Failed to \w+ with \d+ errors: last error was: (error in ListJSON: )?/, '')
    .replace(/RequestError: send request failed\s+caused by: \w+ "[^"]*": /, '')
    .replace(/\s+/g, ' ')
    .trim()
}

function run(sandbox: Confinement, command: readonly string[], input = ''): Promise<string> {
  return toOutput(command[0] ?? '', start(sandbox, command, input))
}

function start(sandbox: Confinement, command: readonly string[], input = ''): Promise<ProgramResult> {
  return runConfinedToEnd({ ...sandbox, command }, { input, timeoutMs: TARGET_SILENCE_MS, anyExitCode: true })
}

const programMissing = (program: string): Error =>
  failedPrecondition('program-missing', `this backup target needs ${program} on every manager`)

async function toOutput(program: string, running: Promise<ProgramResult>): Promise<string> {
  const { exitCode, stdout, stderr } = await running.catch((error: unknown) => {
    if (isMachineError(error))
      throw unavailable('backup-target', `the manager cannot run ${program}: ${messageOf(error)}`)
    throw hasCode(error, 'program-missing')
      ? programMissing(program)
      : unavailable('backup-target', `${program} failed: it does not respond`)
  })
  if (exitCode === 0) return stdout.trim()
  throw unavailable('backup-target', `${program} failed: ${lastMessage(stderr) || 'it does not respond'}`)
}
