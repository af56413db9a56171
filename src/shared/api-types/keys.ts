/** JSON of the routes `/keys` and `/users/links`, which Docker does not have. */

/** Users, `status` and alerts hear of a key's end this long before. */
export const KEY_WARNING_MS = 30 * 24 * 3_600_000

/** A link for `essaim login` is `essaim://HOST:PORT/CODE.PIN`. The pin is the SHA-256 of the CA's certificate. */
export const KEY_LINK_SCHEME = 'essaim://'

/** `GET /keys`. Only admins get those of other users. */
export interface UserKey {
  readonly ID: string
  readonly User: string
  /** A `link` is one for `essaim login` that nobody has used yet. */
  readonly Kind: 'key' | 'passkey' | 'link'
  readonly Name: string
  /** Null if an earlier version has made it. */
  readonly Created: string | null
  /** Up to ten minutes too early. */
  readonly LastUsed: string | null
  readonly Expires: string
  /** Its user can renew it until then. */
  readonly LastDate: string
  /** The IDs of the keys, sessions and other users that have led to it. */
  readonly MadeWith: readonly string[]
  /** True for the key of this request. */
  readonly Current: boolean
}

/** `POST /users/links`. Only admins may name another user or a time. */
export interface KeyLinkRequest {
  readonly User?: string | undefined
  readonly ValidSeconds?: number | undefined
  readonly RenewableSeconds?: number | undefined
}

export interface KeyLink {
  readonly User: string
  readonly Link: string
  /** Of the link. */
  readonly Expires: string
  readonly LastDate: string
}

/**
 * `POST /keys/create`, with the link's code as `Authorization: Bearer CODE`, and `POST /keys/renew`. Both answer with a
 * `UserCertificateReply`. A renewed key replaces the old one at its first use.
 */
export interface OwnKeyRequest {
  readonly PublicKey?: string
  readonly Name?: string
}

/** `DELETE /keys/{id}`. Like `DELETE /users/{id}`, it takes the parameters `force` and `keep-made`. */
export interface KeyRemoval {
  /** Such as "the key laptop of ana". */
  readonly Removed: readonly string[]
}

/** `POST /keys/passkeys/create`. `POST /keys/passkeys/options` returns what the browser needs to make the passkey. */
export interface PasskeyRequest {
  readonly Name?: string
  /** The browser's `PublicKeyCredential`, as JSON text. */
  readonly Response?: string
}
