/**
 * Backups of a cluster: the store at one index in an encrypted file, created while the cluster runs. A new cluster can
 * be started from it.
 *
 * - The file contains secrets, the CA's key and join tokens, so it must be protected like a manager's disk. It is
 *   encrypted with a 32-byte key (`SWMBAK-1-<base64>`). The user chooses the key and must store it separately, because
 *   the cluster does not store it.
 * - A file that is incomplete, modified or encrypted with another key is refused before a new cluster is created.
 * - Before creating a backup, the caller must confirm with a majority that this manager has all acknowledged changes
 *   (`readIndex`).
 */
export { backupKeyBytes, openBackup, sealBackup, type BackupMeta, type OpenedBackup } from './format.ts'
export { writeRestoredLog, writeRestoredSnapshot } from './restored-log.ts'
