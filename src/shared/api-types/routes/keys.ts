/** The keys and passkeys of users. */
import * as z from 'zod/mini'
import { FLAG, INTEGER, JSON_OBJECT, TEXT, TEXTS, TIME, type Infer, type RouteTable } from './declaration.ts'
import { REMOVAL_QUERY, UserCertificateReply } from './users.ts'

export const UserKey = z.object({
  ID: TEXT,
  User: TEXT,
  /** A `link` is one for `essaim login` that nobody has used yet. */
  Kind: z.enum(['key', 'passkey', 'link']),
  Name: TEXT,
  /** Null if an earlier version has made it. */
  Created: z.nullable(TIME),
  /** Up to ten minutes too early. */
  LastUsed: z.nullable(TIME),
  Expires: TIME,
  /** Its user can renew it until then. */
  LastDate: TIME,
  /** The IDs of the keys, sessions and other users that have led to it. */
  MadeWith: TEXTS,
  /** True for the key of this request. */
  Current: FLAG,
})
export type UserKey = Infer<typeof UserKey>

/** Only admins may name another user or a time. */
export const KeyLinkRequest = z.object({
  /** Default: the caller. */
  User: z.optional(TEXT),
  /** The life of the key, and of each renewal. Default: 365 days. */
  ValidSeconds: z.optional(INTEGER),
  /** For how long the user may renew it. Default: two years. */
  RenewableSeconds: z.optional(INTEGER),
})
export type KeyLinkRequest = Infer<typeof KeyLinkRequest>

export const KeyLink = z.object({
  User: TEXT,
  Link: TEXT,
  /** Of the link. */
  Expires: TIME,
  LastDate: TIME,
})
export type KeyLink = Infer<typeof KeyLink>

export const OwnKeyRequest = z.object({
  /** An ECDSA P-256 key as PEM. */
  PublicKey: z.optional(TEXT),
  /** The name of a new key. */
  Name: z.optional(TEXT),
})
export type OwnKeyRequest = Infer<typeof OwnKeyRequest>

export const KeyRemoval = z.object({
  /** Such as "the key laptop of ana". */
  Removed: TEXTS,
})
export type KeyRemoval = Infer<typeof KeyRemoval>

export const PasskeyRequest = z.object({
  Name: z.optional(TEXT),
  /** The browser's `PublicKeyCredential`, as JSON text. */
  Response: z.optional(TEXT),
})
export type PasskeyRequest = Infer<typeof PasskeyRequest>

export const KEY_ROUTES = {
  /** Lists keys. Only admins get those of other users. */
  'GET /keys': { role: 'viewer', reply: z.array(UserKey) },
  /** Creates a link for `essaim login`. */
  'POST /users/links': { role: 'viewer', body: KeyLinkRequest, reply: KeyLink },
  /** Exchanges a link for a certificate. Send the link's code as `Authorization: Bearer CODE`. */
  'POST /keys/create': { role: 'viewer', body: OwnKeyRequest, reply: UserCertificateReply },
  /** Renews the caller's key. The new key replaces the old one at its first use. */
  'POST /keys/renew': { role: 'viewer', body: OwnKeyRequest, reply: UserCertificateReply },
  /** Removes a key, a passkey or a link. */
  'DELETE /keys/{id}': { role: 'viewer', query: REMOVAL_QUERY, reply: KeyRemoval },
  /** Returns WebAuthn's `PublicKeyCredentialCreationOptionsJSON`, with which a browser makes a passkey. */
  'POST /keys/passkeys/options': { role: 'viewer', reply: JSON_OBJECT },
  /** Adds the passkey that the browser has made. */
  'POST /keys/passkeys/create': { role: 'viewer', body: PasskeyRequest, reply: z.object({}) },
} satisfies RouteTable
