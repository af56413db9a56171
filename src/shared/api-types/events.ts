/** Engine API: `GET /events`. */

/** Key of the stack that owns the object of a cluster event. JSON omits it. */
export const EVENT_STACK = Symbol('stack')

export interface EngineEvent {
  readonly [EVENT_STACK]?: string
  readonly Type:
    | 'container'
    | 'image'
    | 'volume'
    | 'network'
    | 'daemon'
    | 'plugin'
    | 'node'
    | 'service'
    | 'task'
    | 'secret'
    | 'config'
    | 'builder'
  readonly Action: string
  readonly Actor: { readonly ID: string; readonly Attributes: Readonly<Record<string, string>> }
  readonly scope: 'local' | 'swarm'
  /** In seconds since the Unix epoch. */
  readonly time: number
  readonly timeNano: number
  /**
   * The following fields date from before API 1.22, which added `Actor`. They are sent until API 1.51. Only events of
   * containers and images have them.
   */
  readonly status?: string
  readonly id?: string
  readonly from?: string
}
