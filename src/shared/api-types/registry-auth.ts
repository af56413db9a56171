/** Reads the header `X-Registry-Auth`, which is JSON in base64url. */
import { unlessMalformed } from '../base/errors.ts'
import type { AuthConfig } from './images.ts'

const FIELDS = ['username', 'password', 'auth', 'email', 'serveraddress', 'identitytoken', 'registrytoken'] as const

/**
 * Returns the credentials in the header, or {} when it is malformed. Old clients send a malformed header when they have
 * no credentials.
 */
export function parseRegistryAuth(header: string): AuthConfig {
  if (header === '') return {}
  const parsed = unlessMalformed((): unknown => JSON.parse(Buffer.from(header, 'base64url').toString('utf8')))
  if (typeof parsed !== 'object' || parsed === null) return {}
  return Object.fromEntries(Object.entries(parsed).filter(([key, value]) => isField(key) && typeof value === 'string'))
}

/** Returns the name of the first field that is not a string, or undefined when the credentials are valid. */
export function badAuthField(auth: object): string | undefined {
  return Object.entries(auth).find(([key, value]) => isField(key) && value !== null && typeof value !== 'string')?.[0]
}

function isField(key: string): boolean {
  return FIELDS.some((field) => field === key)
}
