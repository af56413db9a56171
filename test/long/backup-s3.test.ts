/**
 * Backups to S3. The server is SeaweedFS, whose command `weed` must be in the PATH:
 *
 *     micromamba create -y -p /opt/seaweedfs -c conda-forge seaweedfs
 */
// Needs: weed
import assert from 'node:assert/strict'
import { spawn, spawnSync, type ChildProcess } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import type { BackupResult } from '../../proto/gen/backup.ts'
import { BackupRepository } from '../../proto/gen/objects.ts'
import { verify, type BackupJob } from '../../src/data/backup/jobs.ts'
import { openSession, roundTrip, saveDirectory } from '../kit/backup-targets.ts'
import { eventually } from '../kit/cluster.ts'
import { createB2Imitation, createR2Imitation } from '../kit/s3-imitations.ts'

const skip = spawnSync('weed', ['version']).error !== undefined && 'SeaweedFS is not there'
const TARGET = { url: 's3:http://127.0.0.1:8333/backups/shop', user: 'shop', password: 'sesame', region: 'eu-west-3' }

const root = mkdtempSync(join(tmpdir(), 'backup-s3-'))
let server: ChildProcess | undefined

before(async () => {
  if (skip) return
  const credentials = [{ accessKey: 'shop', secretKey: 'sesame' }]
  writeFileSync(`${root}/s3.json`, JSON.stringify({ identities: [{ name: 'shop', credentials, actions: ['Admin'] }] }))
  const flags = [`-dir=${root}`, '-ip=127.0.0.1', '-master.volumeSizeLimitMB=64', '-s3', `-s3.config=${root}/s3.json`]
  server = spawn('weed', ['server', ...flags], { stdio: 'ignore', cwd: root })
  await eventually('SeaweedFS to respond', () => fetch('http://127.0.0.1:8333/'))
  // It responds before its storage has registered, and fails each upload until then.
  await eventually('the storage of SeaweedFS', async () => {
    const status = await fetch('http://127.0.0.1:9333/dir/status')
    return /"Free": *[1-9]/.test(await status.text())
  })
})

after(() => {
  server?.kill('SIGKILL')
  rmSync(root, { recursive: true, force: true, maxRetries: 5 })
})

test(
  'S3 keeps a backup in a new bucket, also as R2 with a key for one bucket, and a wrong secret key is named',
  { skip },
  async (t) => {
    await roundTrip(TARGET, root)
    const requests: string[] = []
    const r2 = createR2Imitation(8333, (line) => requests.push(line))
    await once(r2.listen(8334, '127.0.0.1'), 'listening')
    t.after(() => r2.close().closeAllConnections())
    await roundTrip({ ...TARGET, url: 's3:http://127.0.0.1:8334/backups/r2', region: 'auto' }, root)
    assert.ok(requests.some((line) => line.startsWith('PUT /backups/r2/')))
    assert.deepEqual(
      requests.filter((line) => /versionId|^PUT \/backups\/?$/.test(line)),
      [],
    )
    await using refused = await openSession({ ...TARGET, password: 'wrong' }, root)
    await assert.rejects(refused.exists('volume-a'), /SignatureDoesNotMatch/)
  },
)

test("beyond B2's daily cap, no backup counts as missing, corrupt or deleted", { skip }, async (t) => {
  let refused = /^$/
  const b2 = createB2Imitation(8333, (path) => refused.test(path))
  await once(b2.listen(8335, '127.0.0.1'), 'listening')
  t.after(() => b2.close().closeAllConnections())
  await using session = await openSession({ ...TARGET, url: 's3:http://127.0.0.1:8335/backups/b2' }, root)
  await session.prepare('volume-a')
  const snapshotId = await saveDirectory(session, 'volume-a', mkdtempSync(join(root, 'source')))
  const repository = BackupRepository.fromPartial({ id: 'volume-a', backups: [{ snapshotId }] })
  const recorded: BackupResult[] = []
  const job: Partial<BackupJob> = { session, record: async (results) => void recorded.push(...results) }
  const capExceeded = { code: 'backup-target', message: /cap exceeded/ }

  refused = /./
  await assert.rejects(session.prepare('volume-a'), capExceeded)
  await assert.rejects(session.target.remove(`volume-a/snapshots/${snapshotId}`), capExceeded)
  // The cap is reached during the verification.
  refused = /\/data\//
  await assert.rejects(verify(job as BackupJob, repository), capExceeded)
  assert.equal(recorded.length, 0)

  refused = /^$/
  await verify(job as BackupJob, repository)
  assert.deepEqual(recorded, [{ repository: 'volume-a', outcome: { $case: 'verified', value: '' } }])
  assert.equal(await session.target.read(`volume-a/data/${'a'.repeat(64)}`), undefined)
})
