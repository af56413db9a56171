import assert from 'node:assert/strict'
import { test } from 'node:test'
import { BackupTarget } from '../../../../proto/gen/objects.ts'
import { toTarget } from '../../../../src/data/backup/settings.ts'
import { parseTargetAddress } from '../../../../src/data/backup/target/index.ts'

const SFTP = { kind: 'sftp', host: 'nas', port: '22', user: 'shop' }

for (const [url, expected] of Object.entries({
  '/mnt/backups/': { kind: 'directory', path: '/mnt/backups' },
  's3:s3.example.org/bucket/a b/': {
    kind: 's3',
    host: 's3.example.org',
    origin: 'https://s3.example.org',
    path: 'bucket/a b',
  },
  's3:http://[::1]:9000/bucket': { kind: 's3', host: '::1', origin: 'http://[::1]:9000', path: 'bucket' },
  'rest:https://nas:8000/': { kind: 'rest', host: 'nas', origin: 'https://nas:8000', path: '' },
  'sftp://shop@nas:23/backups': { ...SFTP, port: '23', path: 'backups' },
  'sftp://shop@nas//srv/backups': { ...SFTP, path: '/srv/backups' },
  'sftp:shop@nas:/srv/backups': { ...SFTP, path: '/srv/backups' },
  'sftp:shop@nas:backups': { ...SFTP, path: 'backups' },
}))
  test(`the backup target ${url} is read as restic reads it`, () => assert.deepEqual(parseTargetAddress(url), expected))

for (const [url, message] of Object.entries({
  backups: /use s3:/,
  'b2:bucket': /use s3:/,
  'rest:ftp://nas/': /use s3:/,
  's3:https://s3.example.org': /bucket is missing/,
  'sftp://nas/backups': /user is missing/,
  'sftp://shop@-oProxyCommand=x/backups': /use s3:/,
  'rest:https://shop:sesame@nas/': /^(?!.*sesame).*contains a password/,
}))
  test(`the backup target ${url} is refused`, () =>
    assert.throws(() => parseTargetAddress(url), { code: 'bad-backup-target', message }))

test('the credentials of a backup target are kept for the same URL, and not sent to another one', async () => {
  const current = BackupTarget.fromPartial({ url: 'rest:https://nas/', user: 'shop', password: 'old' })
  assert.deepEqual(await toTarget({ Password: 'new' }, current), { ...current, password: 'new' })
  assert.equal((await toTarget({ URL: 'rest:https://other/' }, current)).password, '')
})
