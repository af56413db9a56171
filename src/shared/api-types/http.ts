/** The HTTP ingress: what clients may load. The schemas are in `routes/`. */
import type { NodeRoute } from './routes/http.ts'

export type * from './routes/http.ts'

/** What one node tells a manager about its proxy. */
export interface NodeHttpReport {
  /** Why the proxy does not work correctly, or ''. */
  readonly Problem: string
  readonly Warnings: readonly string[]
  readonly Routes: readonly NodeRoute[]
}
