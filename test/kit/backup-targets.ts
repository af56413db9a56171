/** Servers that tests use as backup targets. They are rclone's, because Debian 12 has no others. */
import assert from 'node:assert/strict'
import { execFileSync, spawn, type ChildProcess } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import { mkdirSync, mkdtempSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { BackupTarget } from '../../proto/gen/objects.ts'
import { Workspace } from '../../src/data/backup/workspace.ts'
import { TargetSession } from '../../src/data/backup/session.ts'
import { eventually } from './cluster.ts'

export const RECOVERY_KEY = 'a key for tests'

export interface TargetServer extends Disposable {
  readonly port: string
  /** The directory that it serves. */
  readonly data: string
}

/** Starts `rclone serve` on a free port of the loopback interface. Its user is `shop`, and its password `sesame`. */
export async function serveTarget(protocol: 'restic' | 'sftp', directory: string, ...flags: readonly string[]) {
  const data = join(directory, 'data')
  mkdirSync(data, { recursive: true })
  const login = ['--user', 'shop', '--pass', 'sesame']
  const uncached = protocol === 'restic' ? '--cache-objects=false' : '--dir-cache-time=0s'
  const server: ChildProcess = spawn(
    'rclone',
    ['serve', protocol, '--addr', '127.0.0.1:0', uncached, ...login, ...flags, data],
    {
      env: { PATH: process.env['PATH'], HOME: directory },
    },
  )
  let log = ''
  server.stderr?.on('data', (chunk: Buffer) => (log += chunk.toString()))
  const port = await eventually('rclone to listen', async () => /127\.0\.0\.1:(\d+)/.exec(log)?.[1])
  return { port, data, [Symbol.dispose]: () => void server.kill('SIGKILL') } satisfies TargetServer
}

/** Creates an SSH key. The public key is in `<file>.pub`. */
export function createSshKey(file: string): { readonly secret: string; readonly public: string } {
  execFileSync('ssh-keygen', ['-q', '-t', 'ed25519', '-N', '', '-f', file])
  return { secret: readFileSync(file, 'utf8'), public: readFileSync(`${file}.pub`, 'utf8') }
}

export function openSession(target: Partial<BackupTarget>, directory: string, recoveryKey = RECOVERY_KEY) {
  const workspace = new Workspace(join(directory, `work-${Math.random()}`))
  const { signal } = new AbortController()
  return TargetSession.open({ target: BackupTarget.fromPartial(target), recoveryKey, workspace, signal })
}

/** Saves a directory as a worker does, and returns the id of the snapshot. */
export function saveDirectory(session: TargetSession, repository: string, directory: string): Promise<string> {
  return session.withRestic(repository, 'append', async (restic, gateway) => {
    await restic.saveDirectory(directory, 'test')
    return (await gateway.commit()) ?? ''
  })
}

const shell = (script: string, cwd: string): string => execFileSync('sh', ['-ec', script], { cwd, encoding: 'utf8' })

const EVERY_KIND = `mkdir -p sub/empty; echo text > sub/file; ln sub/file hard; ln -s /etc/shadow link; mkfifo pipe; mknod null c 1 3
  echo x > "$(printf 'not utf-8 \\377')"; echo x > setuid; chown 70:71 setuid sub .; chmod 4750 setuid; chmod 700 .
  setfattr -n user.note -v kept sub/file; setfacl -m u:33:r sub/file; touch -d 2001-02-03T04:05:06.123456789 sub/file`
const LISTING = `find . -printf '%p %y %m %U:%G %n %l %T@\\n' | sort; getfattr -d -m - sub/file; cat sub/file; sha256sum large`

/** Saves two versions of a directory, deletes the first, and restores the second. */
export async function roundTrip(target: Partial<BackupTarget>, root: string): Promise<void> {
  const source = mkdtempSync(join(root, 'source'))
  const restored = mkdtempSync(join(root, 'restored'))
  await using session = await openSession(target, root)
  await session.prepare('volume-a')
  writeFileSync(join(source, 'large'), randomBytes(3 << 20))
  const first = await saveDirectory(session, 'volume-a', source)
  writeFileSync(join(source, 'large'), randomBytes(1 << 20))
  shell(EVERY_KIND, source)
  const second = await saveDirectory(session, 'volume-a', source)
  assert.deepEqual(await session.snapshotIds('volume-a'), new Set([first, second]))
  await session.target.remove(`volume-a/snapshots/${first}`)
  await session.withRestic('volume-a', 'manage', (restic) => restic.prune())
  const bytes = (await session.target.list('volume-a/data')).reduce((sum, { size }) => sum + size, 0)
  assert.ok(bytes < 2 << 20, `${bytes} bytes are left`)
  await session.withRestic('volume-a', 'read', (restic) => restic.restoreDirectory(second, restored))
  assert.equal(shell(LISTING, restored), shell(LISTING, source))
  assert.deepEqual(await session.target.list('volume-a/locks'), [])
}
