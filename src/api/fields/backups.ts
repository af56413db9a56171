/** The fields of the requests for backups. */
import { fieldsUnder, type Field } from '../../shared/api-types/field.ts'

const TARGETS = { test: 'test/integration/data/backup/targets.test.ts' }
const RESTORE_TESTS = { test: 'test/e2e/backup-tests.test.ts' }
const S3 = { test: 'test/long/backup-s3.test.ts' }

const TARGET_FIELDS: readonly Field[] = fieldsUnder('', [
  ['URL', 'text', 'the target: s3:…, sftp:…, rest:… or a folder'],
  ['User', 'text', 'user of a REST server, or access key for S3', TARGETS],
  ['Password', 'text', 'password, or secret key for S3', TARGETS],
  ['SSHKey', 'text', 'private key for SFTP', TARGETS],
  ['HostKey', 'text', 'public key of the SFTP server; by default the one that it shows', TARGETS],
  ['Region', 'text', 'region of the S3 bucket', S3],
  ['CA', 'text', "certificate authority of the target's HTTPS server, as PEM", TARGETS],
])

/** A field that is absent keeps its value. */
export const BACKUP_ENABLE_FIELDS: readonly Field[] = [
  ...TARGET_FIELDS,
  ...fieldsUnder('', [
    ['Schedule', 'text', 'cron expression; "0 3 * * *" at first'],
    ['Keep', 'text', 'retention; "last=3,daily=7,weekly=4,monthly=6" at first'],
    ['Tests', 'text', 'weekly, as at first, or off', RESTORE_TESTS],
    ['TakeOver', 'flag', 'lets a restored cluster write to the target', { test: 'test/e2e/backup-recovery.test.ts' }],
  ]),
]

export const VOLUME_RESTORE_FIELDS: readonly Field[] = fieldsUnder('', [
  ['Volumes', 'texts', 'NAME, NAME@NODE or id of each volume; they are replaced together'],
  ['At', 'text', 'the newest backup up to this time is used'],
  ['As', 'text', 'name of a new volume to restore into'],
  ['Node', 'text', 'node that gets the data'],
  ['Stack', 'text', 'stack that owns the new volume; by default its name decides', RESTORE_TESTS],
])

export const CLUSTER_RESTORE_FIELDS: readonly Field[] = [
  ...TARGET_FIELDS,
  ...fieldsUnder('', [
    ['RecoveryKey', 'text', 'the key that enabling backups has returned'],
    ['At', 'text', 'the newest backups up to this time are used'],
    ['NoVolumes', 'flag', 'restores only the state and the images'],
    ['ListenAddr', 'text', 'as for `POST /swarm/init`'],
    ['AdvertiseAddr', 'text', 'as for `POST /swarm/init`'],
    ['DataPathAddr', 'text', 'as for `POST /swarm/init`'],
  ]),
]
