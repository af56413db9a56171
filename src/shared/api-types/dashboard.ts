/** The dashboard and its logins: the definitions that clients may import. The schemas are in `routes/`. */

export type * from './routes/dashboard.ts'

/** With the value `1`, a manager that finds no majority responds to a GET from its own copy of the state. */
export const ALLOW_STALE_HEADER = 'essaim-allow-stale'

/** A link to the page ends with this and a one-time code. Browsers send no fragment, so no log gets the code. */
export const LOGIN_FRAGMENT = '#login='

/** `POST /login`. The response is a `LoginReply`. `POST /logout` ends the session. */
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
