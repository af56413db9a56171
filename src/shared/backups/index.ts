/**
 * Reads the backup labels of a service, and the rules for keeping backups. `src/manager/backup` acts on them, and
 * `compose config -q` checks them without a cluster.
 */
export { readBackupPolicy } from './labels.ts'
