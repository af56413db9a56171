/** Codes and tokens are random, so there is no signing key that could leak. */
import { hash, randomBytes } from 'node:crypto'

/** Returns 144 random bits as 24 characters, which are safe in URLs, cookies and subprotocols. */
export const createSecret = (): string => randomBytes(18).toString('base64url')

/** Only hashes are stored and compared, so neither a backup nor the time of a comparison reveals a secret. */
export const hashSecret = (secret: string): string => hash('sha256', secret, 'base64url')
