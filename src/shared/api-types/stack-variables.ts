/** The variables that the cluster keeps for the Compose files of a stack (Essaim only). */

/** The answer of `GET /stacks/{name}/variables`. */
export interface StackVariablesBody {
  readonly Variables: Readonly<Record<string, string>>
}

/** The body of `POST /stacks/{name}/variables`. Other variables stay as they are. */
export interface StackVariablesUpdate {
  readonly Set?: Readonly<Record<string, string>>
  readonly Remove?: readonly string[]
}
