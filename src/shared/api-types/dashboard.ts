/** JSON of the routes `/dashboard`, which Docker does not have, and of the login at the dashboard's web server. */

/** With the value `1`, a manager that finds no majority answers a GET from its own copy of the state. */
export const ALLOW_STALE_HEADER = 'essaim-allow-stale'

/** A link to the page ends with this and a one-time code. Browsers send no fragment, so no log gets the code. */
export const LOGIN_FRAGMENT = '#login='

/** `POST /login`. The answer is a `LoginReply`. `POST /logout` ends the session. */
export type LoginRequest =
  | { readonly Code: string }
  /** The browser's `PublicKeyCredential` as JSON text, for the options that `POST /login/options` returns. */
  | { readonly Passkey: string }

export interface LoginReply {
  /**
   * The page sends it as `Authorization: Bearer TOKEN`. A WebSocket has no headers, so there it is the second
   * subprotocol, after `essaim`.
   */
  readonly Token: string
}

/** `GET /dashboard`, and the answer to `POST /dashboard/enable` (`{Domain}`) and `POST /dashboard/disable`. */
export interface DashboardStatus {
  /** Where the managers serve the dashboard, or '' if they do not. */
  readonly URL: string
  /** What keeps browsers from reaching it, as sentences. */
  readonly Warnings: readonly string[]
}

/** The answer to `POST /dashboard/links` (`{User}`). Only admins may name another user than themselves. */
export interface DashboardLink {
  readonly User: string
  readonly URL: string
  readonly Expires: string
}

/** `GET /dashboard/sessions`, and `DELETE /dashboard/sessions/{id}`. Only admins see those of other users. */
export interface DashboardSession {
  readonly ID: string
  readonly User: string
  /** False for a link that nobody has opened yet. */
  readonly Started: boolean
  readonly Created: string
  readonly Expires: string
  /** The client's IP address at the login. */
  readonly Address: string
  /** What the browser has claimed, such as `Firefox on Linux`. */
  readonly Browser: string
  /** True for the session of this request. */
  readonly Current: boolean
}
