/** Generates random identifiers. */
import { randomBytes, randomFillSync } from 'node:crypto'
import type { Random } from './random.ts'

/** Length of a cluster object's id: 25 base-36 digits hold 128 bits, as in swarm. */
const CLUSTER_ID_LENGTH = 25

/**
 * A call to OpenSSL costs more than the rest of creating an id. So random bytes are fetched for about 250 ids at a
 * time.
 */
const POOL_BYTES = 4_096
const pool = new Uint8Array(POOL_BYTES)
let poolAt = POOL_BYTES

/**
 * Returns random bytes from the pool and erases them there. Tokens are made of these bytes, and must not stay in
 * memory.
 */
function pooledBytes(count: number): Uint8Array {
  if (count > POOL_BYTES / 16) return new Uint8Array(randomBytes(count))
  if (poolAt + count > POOL_BYTES) {
    randomFillSync(pool)
    poolAt = 0
  }
  const bytes = pool.slice(poolAt, poolAt + count)
  pool.fill(0, poolAt, poolAt + count)
  poolAt += count
  return bytes
}

/** Cryptographic randomness; the simulator passes a seeded one instead. */
export const systemRandom: Random = {
  below(bound) {
    return Math.floor((randomBytes(4).readUInt32BE() / 2 ** 32) * bound)
  },
  bytes: pooledBytes,
}

/** Converts big-endian bytes to base 36, padded with zeros to `width` digits. */
export function toBase36(bytes: Uint8Array, width: number): string {
  let value = 0n
  for (const byte of bytes) value = (value << 8n) | BigInt(byte)
  return value.toString(36).padStart(width, '0')
}

/** Returns a new id for an object of the cluster store: 25 base-36 digits. */
export function newClusterObjectId(random = systemRandom): string {
  return toBase36(random.bytes(16), CLUSTER_ID_LENGTH)
}

/** Returns a new id for a container, an exec, a local network or a volume: 64 hexadecimal digits, as in Docker. */
export function newLocalId(random = systemRandom): string {
  return Buffer.from(random.bytes(32)).toString('hex')
}

/** Commands show this much of an id. */
export const SHORT_ID_LENGTH = 12

/** Returns the beginning of an id, as lists show it. */
export function shortId(id: string): string {
  return id.slice(0, SHORT_ID_LENGTH)
}

/** Returns true for the short form of a container's id, which is also its default hostname. */
export const isShortId = (text: string): boolean => /^[0-9a-f]{12}$/.test(text)
