/** Answers to "what would happen if". Docker does not have these routes, and none of them changes anything. */

/** `drain`: the node's availability becomes `drain`. `failure`: the node goes down without warning. */
export type NodeEvent = 'drain' | 'failure'

/** `GET /nodes/{id}/forecast?event=drain|failure`, for admins. It holds as long as nothing else changes. */
export interface NodeForecast {
  /** False if the other managers have no majority without this node. After a failure, nothing is replaced then. */
  readonly KeepsMajority: boolean
  /** The tasks that are meant to run on the node. */
  readonly Tasks: readonly TaskForecast[]
  /** The volumes that the node owns. */
  readonly Volumes: readonly VolumeForecast[]
}

export interface TaskForecast {
  /** `shop_db.1`; the service's name for a global service. */
  readonly Name: string
  readonly Service: string
  /** `waits`: the service lacks this replica until something changes. `ends`: no replacement is wanted. */
  readonly Outcome: 'moves' | 'waits' | 'ends'
  /** The hostname of the node that it moves to; otherwise ''. */
  readonly Node: string
  /** Why it waits or ends; otherwise ''. */
  readonly Reason: string
}

export interface VolumeForecast {
  readonly Name: string
  /** In bytes; -1 if it was not measured yet. */
  readonly Size: number
  /** `fails-over`: a copy takes over, and the newest changes may be lost. */
  readonly Outcome: 'moves' | 'fails-over' | 'stays'
  /** The hostname of its next owner; '' if it stays. */
  readonly Node: string
  /** Why it stays; otherwise ''. */
  readonly Reason: string
}
