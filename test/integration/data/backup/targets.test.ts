/** restic, the gateway and each kind of target, without a cluster. test/long/backup-s3.test.ts has S3. */
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import { once } from 'node:events'
import { globSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { createServer, request } from 'node:http'
import type { AddressInfo } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, test, type TestContext } from 'node:test'
import { derivePassword } from '../../../../src/data/backup/keys.ts'
import { toTarget } from '../../../../src/data/backup/settings.ts'
import {
  createSshKey,
  openSession,
  RECOVERY_KEY,
  roundTrip,
  saveDirectory,
  serveTarget,
} from '../../../kit/backup-targets.ts'

const root = mkdtempSync(join(tmpdir(), 'backup-targets-'))
after(() => rmSync(root, { recursive: true, force: true }))
const newDirectory = (): string => mkdtempSync(join(root, 'f'))

test('a directory keeps a backup with every kind of file, which restic also reads by itself', async () => {
  const url = join(newDirectory(), 'new directory')
  await roundTrip({ url }, root)
  const env = { PATH: process.env['PATH'], RESTIC_PASSWORD: derivePassword(RECOVERY_KEY, 'volume-a') }
  const args = ['--no-cache', '--repo', join(url, 'volume-a'), 'dump', 'latest', '/volume/sub/file']
  assert.equal(execFileSync('restic', args, { env, encoding: 'utf8' }), 'text\n')
})

test('a REST server keeps a backup, and a wrong password or an unknown certificate is named', async () => {
  const directory = newDirectory()
  const cert = join(directory, 'cert.pem')
  const key = join(directory, 'key.pem')
  const subject = ['-subj', '/CN=nas', '-addext', 'subjectAltName=IP:127.0.0.1']
  execFileSync('openssl', ['req', '-x509', '-newkey', 'ed25519', '-nodes', '-keyout', key, '-out', cert, ...subject], {
    stdio: 'ignore',
  })
  using server = await serveTarget('restic', directory, '--cert', cert, '--key', key)
  const url = `rest:https://127.0.0.1:${server.port}/shop`
  const target = { url, user: 'shop', password: 'sesame', caPem: readFileSync(cert, 'utf8') }
  await roundTrip(target, root)
  await using refused = await openSession({ ...target, password: 'wrong' }, root)
  await assert.rejects(refused.exists('volume-a'), /wrong user or password/)
  await using distrusted = await openSession({ ...target, caPem: '' }, root)
  await assert.rejects(distrusted.exists('volume-a'), /self-signed certificate/)
})

test('an SFTP server keeps a backup, and is refused when it shows another key', async () => {
  const directory = newDirectory()
  const user = createSshKey(join(directory, 'user'))
  const other = createSshKey(join(directory, 'other'))
  createSshKey(join(directory, 'host'))
  using server = await serveTarget(
    'sftp',
    directory,
    '--key',
    `${directory}/host`,
    '--authorized-keys',
    `${directory}/user.pub`,
  )
  const URL = `sftp://shop@127.0.0.1:${server.port}/backups`
  await roundTrip(await toTarget({ URL, SSHKey: user.secret }), root)
  await using byPassword = await openSession(await toTarget({ URL, Password: 'sesame' }), root)
  assert.equal(await byPassword.exists('volume-a'), true)
  await using impostor = await openSession(await toTarget({ URL, Password: 'sesame', HostKey: other.public }), root)
  await assert.rejects(impostor.exists('volume-a'), /key mismatch/)
})

test('a stream that fails leaves no snapshot, and a verification finds a corrupt pack', async () => {
  const url = newDirectory()
  await using session = await openSession({ url }, root)
  await session.prepare('volume-a')
  async function* dump(fails: boolean): AsyncGenerator<Buffer> {
    yield randomBytes(1 << 20)
    if (fails) throw new Error('the dump broke off')
  }
  await session.withRestic('volume-a', 'append', async (restic, gateway) => {
    await assert.rejects(restic.saveStream(dump(true), 'test'), /the dump broke off/)
    assert.equal(await gateway.commit(), undefined)
    assert.equal(await restic.saveStream(dump(false), 'test'), 1 << 20)
    assert.equal((await session.snapshotIds('volume-a')).size, 0, 'the snapshot waits for the commit')
    await gateway.commit()
  })
  assert.deepEqual(await session.target.list('volume-a/locks'), [])
  const pack = globSync(`${url}/volume-a/data/*/*`).find((file) => readFileSync(file).length > 1 << 19) ?? ''
  writeFileSync(pack, readFileSync(pack).fill(0, 100, 110))
  await assert.rejects(
    session.withRestic('volume-a', 'read', (restic) => restic.verify()),
    /repository contains errors/,
  )
})

test('an interrupted creation of a repository is repeated, but one with backups is never created again', async () => {
  const url = newDirectory()
  await using session = await openSession({ url }, root)
  mkdirSync(`${url}/volume-a/keys`, { recursive: true })
  writeFileSync(`${url}/volume-a/keys/${'0'.repeat(64)}`, 'left over')
  await session.prepare('volume-a')
  await saveDirectory(session, 'volume-a', newDirectory())
  rmSync(`${url}/volume-a/config`)
  await assert.rejects(session.prepare('volume-a'), { code: 'backup-damaged' })
  assert.equal(globSync(`${url}/volume-a/keys/*`).length, 1)
})

/**
 * Starts rclone's REST server behind a proxy, and returns the target. A refused request gets the path of a file that
 * does not exist, because rclone 1.60 responds to a failed read or listing exactly as it does to that.
 */
async function serveBehindProxy(
  t: TestContext,
  isRefused: (path: string) => boolean,
  removedHeaders: readonly string[],
) {
  const server = await serveTarget('restic', newDirectory())
  const proxy = createServer((asked, response) => {
    const { method, url = '', headers } = asked
    const path = isRefused(url) ? '/missing' : url
    asked.pipe(
      request({ host: '127.0.0.1', port: server.port, method, path, headers }, (reply) => {
        const kept = Object.entries(reply.headers).filter(([name]) => !removedHeaders.includes(name))
        reply.pipe(response.writeHead(reply.statusCode ?? 500, Object.fromEntries(kept)))
      }),
    )
  }).listen(0, '127.0.0.1')
  t.after(() => {
    server[Symbol.dispose]()
    proxy.close()
  })
  await once(proxy, 'listening')
  return {
    url: `rest:http://127.0.0.1:${(proxy.address() as AddressInfo).port}/shop`,
    user: 'shop',
    password: 'sesame',
  }
}

for (const [which, removedHeaders] of [
  ['rclone', []],
  ['rclone behind a proxy that replaces its name', ['server']],
] as const)
  test(`the REST server of ${which} cannot make a file or a listing that it fails to read look absent`, async (t) => {
    let refused = /^$/
    const settings = await serveBehindProxy(t, (path) => refused.test(path), removedHeaders)
    await using session = await openSession(settings, root)
    const { target } = session
    assert.equal(await session.exists('volume-a'), false)
    await session.prepare('volume-a')
    const [key] = await target.list('volume-a/keys')
    assert.equal(await target.read('volume-a/keys/other'), undefined)

    refused = /[^/]$/
    const unreadable = { code: 'backup-target', message: /the file exists, but/ }
    await assert.rejects(session.exists('volume-a'), unreadable)
    await assert.rejects(target.read(`volume-a/keys/${key?.name}`), unreadable)
    await assert.rejects(target.remove(`volume-a/keys/${key?.name}`), unreadable)

    refused = /./
    await using later = await openSession(settings, root)
    await assert.rejects(later.target.list('volume-a/snapshots'), /cannot list the files/)
    await assert.rejects(later.exists('volume-a'), /cannot list the files/)
  })

test('a repository keeps its key when a REST server responds with "not found" for a moment', async (t) => {
  let hidden = 0
  // Without these headers, the server passes for rest-server.
  const settings = await serveBehindProxy(t, () => hidden-- > 0, ['server', 'accept-ranges'])
  await using session = await openSession(settings, root)
  await session.prepare('volume-a')
  const keys = await session.target.list('volume-a/keys')
  // The file `config` and the list of snapshots.
  hidden = 2
  await session.prepare('volume-a')
  assert.deepEqual([keys.length, await session.target.list('volume-a/keys')], [1, keys])
})
