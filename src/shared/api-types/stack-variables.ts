/** The variables for a stack's Compose files: what clients may load. The schemas are in `routes/`. */

export type * from './routes/stack-variables.ts'
