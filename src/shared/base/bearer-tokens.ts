/** Codes and tokens are random, so there is no signing key that could leak. */
import { hash, randomBytes } from 'node:crypto'
import type { IncomingHttpHeaders } from 'node:http'

/** Returns 288 random bits, so that each half is unguessable. The text is safe in URLs, cookies and subprotocols. */
export const createToken = (): string => randomBytes(36).toString('base64url')

/** Returns 144 random bits for a link, whose QR code must stay small. */
export const createCode = (): string => randomBytes(18).toString('base64url')

/** Only hashes are stored and compared, so neither a backup nor the time of a comparison reveals a secret. */
export const hashSecret = (secret: string): string => hash('sha256', secret, 'base64url')

/** Returns the token in the header `Authorization`, or ''. */
export const readBearer = ({ authorization = '' }: IncomingHttpHeaders): string =>
  /^Bearer (\S+)$/.exec(authorization)?.[1] ?? ''
