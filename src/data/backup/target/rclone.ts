/**
 * Runs `rclone serve restic` for S3, SFTP and folders. It speaks HTTP/2 on its standard input and output, so it opens
 * no port and ends with essaimd. A folder on a file server that hangs blocks only rclone.
 */
import { spawn } from 'node:child_process'
import { writeFile } from 'node:fs/promises'
import { connect, constants, type ClientHttp2Session } from 'node:http2'
import { dirname, join } from 'node:path'
import { Duplex } from 'node:stream'
import { setTimeout as delay } from 'node:timers/promises'
import type { BackupTarget } from '../../../../proto/gen/objects.ts'
import { failedPrecondition, messageOf, systemErrorCode, unavailable, hasCode } from '../../../shared/base/errors.ts'
import { runProgram } from '../../../shared/base/program.ts'
import type { TargetAddress } from './address.ts'
import { TARGET_SILENCE_MS, type RestReply, type RestRequest, type RestServer } from './contract.ts'
import { bodyOf } from './http2-body.ts'

type Environment = Readonly<Record<string, string>>

/** rclone logs an error on another pipe than its answer, so the text may arrive a moment later. */
const LOG_DELAY_MS = 200
const LOG_BYTES = 4_096
/** Variables of essaimd that rclone gets too. */
const INHERITED = /^(PATH|SSL_CERT_(FILE|DIR)|(https?|no)_proxy)$/i

export async function startRclone(address: TargetAddress, target: BackupTarget, folder: string): Promise<RestServer> {
  await run('rclone', ['version'])
  const env = await createEnvironment(address, target, folder)
  const root = address.kind === 'folder' ? address.path : `:${address.kind}:${address.path}`
  const child = spawn('rclone', ['serve', 'restic', '--stdio', '--cache-objects=false', root], { env })
  let log = ''
  child.stderr.on('data', (chunk: Buffer) => (log = (log + chunk.toString()).slice(-LOG_BYTES)))
  const pipes = Duplex.from({ readable: child.stdout, writable: child.stdin })
  child.on('error', (error) => pipes.destroy(error))
  const session = connect('http://rclone', { createConnection: () => pipes })
  // Each request gets the error too.
  session.on('error', () => undefined)
  const inRoot = (path: string): string => (root.endsWith(':') ? root + path : `${root}/${path}`)
  return {
    send: (request) => send(session, request),
    async explain() {
      await delay(LOG_DELAY_MS)
      // For a listing, the server logs only Go's pointers. The command prints the reason.
      if (!lastMessage(log).includes('list failed')) return lastMessage(log)
      return run('rclone', ['lsf', root], env).then(() => lastMessage(log), messageOf)
    },
    ...(address.kind === 'sftp' && {
      rename: (from, to) => run('rclone', ['moveto', inRoot(from), inRoot(to)], env).then(() => undefined),
    }),
    ...(address.kind === 'folder' && {
      rename: (from, to) => run('mv', ['-T', inRoot(from), inRoot(to)]).then(() => undefined),
      sync: (path) => run('sync', withParents(path).map(inRoot)).then(() => undefined),
    }),
    async [Symbol.asyncDispose]() {
      session.destroy()
      child.kill('SIGKILL')
    },
  }
}

/** Returns the file's place in a folder, and all folders above it. Packs are in subfolders. */
function withParents(path: string): readonly string[] {
  const paths = [path.replace(/\/data\/(..)/, '/data/$1/$1')]
  for (let last = paths[0] ?? '.'; last !== '.'; paths.push(last)) last = dirname(last)
  return paths
}

function send(session: ClientHttp2Session, { method, path, headers, body }: RestRequest): Promise<RestReply> {
  return new Promise((resolve, reject) => {
    const stream = session.request({ ...headers, ':method': method, ':path': `/${path}` }, { endStream: !body })
    const cancel = (): void => stream.close(constants.NGHTTP2_CANCEL)
    stream.setTimeout(TARGET_SILENCE_MS, () => stream.destroy(new Error('it does not answer')))
    stream.on('error', reject).on('close', () => reject(new Error('rclone has ended')))
    stream.on('response', (reply) => {
      const size = Number(reply['content-length'])
      const received = bodyOf(stream, method === 'HEAD' ? 0 : size).once('close', cancel)
      resolve({ status: reply[':status'] ?? 0, size, body: received })
    })
    body?.on('error', cancel).pipe(stream)
  })
}

/** Secrets are in the environment, because every user can read the arguments of a process. */
async function createEnvironment(address: TargetAddress, target: BackupTarget, folder: string): Promise<Environment> {
  const file = async (name: string, content: string): Promise<string> => {
    await writeFile(join(folder, name), content)
    return join(folder, name)
  }
  const options: Record<string, string> = { config: '', low_level_retries: '2', retries: '1', contimeout: '15s' }
  if (target.caPem !== '') options['ca_cert'] = await file('ca.pem', target.caPem)
  if (address.kind === 's3') {
    Object.assign(options, {
      s3_provider: 'Other',
      s3_endpoint: address.origin,
      s3_region: target.region || (/^s3[.-]([\w-]+)\.amazonaws\.com$/.exec(address.host)?.[1] ?? ''),
      s3_access_key_id: target.user,
      s3_secret_access_key: target.password,
    })
  } else if (address.kind === 'sftp') {
    Object.assign(options, {
      sftp_host: address.host,
      sftp_port: address.port,
      sftp_user: address.user,
      sftp_pass: target.password && (await run('rclone', ['obscure', '-'], undefined, target.password)),
      sftp_key_pem: target.sshKey.replace(/\r?\n/g, '\\n'),
      sftp_known_hosts_file: await file('known_hosts', `${target.hostKeys}\n`),
      sftp_shell_type: 'none',
      sftp_disable_hashcheck: 'true',
      sftp_set_modtime: 'false',
    })
  }
  const inherited = Object.entries(process.env).filter(([name]) => INHERITED.test(name))
  const own = Object.entries(options).map(([name, value]) => [`RCLONE_${name.toUpperCase()}`, value])
  return Object.fromEntries([...inherited, ['HOME', folder], ...own]) as Environment
}

/**
 * Returns the keys that an SFTP server shows now, as lines of `known_hosts`.
 * @throws unavailable `backup-target`
 */
export async function scanHostKeys({ host, port }: { readonly host: string; readonly port: string }): Promise<string> {
  const keys = await run('ssh-keyscan', ['-T', '15', '-p', port, host]).catch((error: unknown) => {
    if (systemErrorCode(error) === 'program-missing') throw error
    return ''
  })
  if (keys === '') throw unavailable('backup-target', `no SSH server answers at ${host}, port ${port}`)
  return keys
}

function lastMessage(log: string): string {
  const line = log.split(/^(?=\d{4}\/)/m).at(-1) ?? ''
  return line
    .replace(/^[\d/]+ [\d:]+ (ERROR : )?/, '')
    .replace(/^Failed to lsf with \d+ errors: last error was: (error in ListJSON: )?/, '')
    .replace(/RequestError: send request failed\s+caused by: \w+ "[^"]*": /, '')
    .replace(/\s+/g, ' ')
    .trim()
}

async function run(program: string, args: readonly string[], env?: Environment, input = ''): Promise<string> {
  const options = { env, input, timeoutMs: TARGET_SILENCE_MS, anyExitCode: true }
  const { exitCode, stdout, stderr } = await runProgram(program, args, options).catch((error: unknown) => {
    throw hasCode(error, 'program-missing')
      ? failedPrecondition('program-missing', `this backup target needs ${program} on every manager`)
      : unavailable('backup-target', `${program} failed: it does not answer`)
  })
  if (exitCode === 0) return stdout.trim()
  throw unavailable('backup-target', `${program} failed: ${lastMessage(stderr) || 'it does not answer'}`)
}
