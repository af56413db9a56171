/** Backups of volumes and of the cluster: what clients may load. The schemas are in `routes/`. */

export type * from './routes/backups.ts'
