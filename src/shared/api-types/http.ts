/** The HTTP ingress: the definitions that clients may import. The schemas are in `routes/`. */
import type { NodeRoute } from './routes/http.ts'

export type * from './routes/http.ts'

/** The report that one node sends to a manager about its proxy. */
export interface NodeHttpReport {
  /** Why the proxy does not work correctly, or ''. */
  readonly Problem: string
  readonly Warnings: readonly string[]
  readonly Routes: readonly NodeRoute[]
}
