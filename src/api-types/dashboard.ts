/** What the dashboard's page and its server agree on. */

/** A link to the page ends with this and a one-time code. Browsers send no fragment, so no log gets the code. */
export const LOGIN_FRAGMENT = '#login='

/** `POST /login`. The answer is a `LoginReply`. `POST /logout` ends the session. */
export interface LoginRequest {
  readonly Code: string
}

export interface LoginReply {
  /**
   * The page sends it as `Authorization: Bearer TOKEN`. A WebSocket has no headers, so there it is the second
   * subprotocol, after `essaim`.
   */
  readonly Token: string
}
