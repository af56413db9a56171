/** The keys and passkeys of users: the definitions that clients may import. The schemas are in `routes/`. */

export type * from './routes/keys.ts'

/** Users, `status` and alerts hear of a key's end this long before. */
export const KEY_WARNING_MS = 30 * 24 * 3_600_000

/** A link for `essaim login` is `essaim://HOST:PORT/CODE.PIN`. The pin is the SHA-256 of the CA's certificate. */
export const KEY_LINK_SCHEME = 'essaim://'
