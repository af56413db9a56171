/** Backups of volumes and of the cluster: the definitions that clients may import. The schemas are in `routes/`. */

export type * from './routes/backups.ts'
