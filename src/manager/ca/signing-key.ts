/**
 * The private keys that are allowed for a CA: ECDSA on the three NIST curves, and RSA with at least 2048 bits. The keys
 * of nodes are always ECDSA P-256.
 */
import { createPrivateKey, createPublicKey, webcrypto, type KeyObject } from 'node:crypto'
import { invalidArgument, messageOf } from '../../shared/base/errors.ts'

interface KeyKind {
  /** The key's parameters for WebCrypto. */
  readonly key: webcrypto.EcKeyImportParams | webcrypto.RsaHashedImportParams
  readonly signing: { readonly name: string; readonly hash: string }
}

const CURVES: Readonly<Record<string, readonly [namedCurve: string, hash: string]>> = {
  prime256v1: ['P-256', 'SHA-256'],
  secp384r1: ['P-384', 'SHA-384'],
  secp521r1: ['P-521', 'SHA-512'],
}
const MIN_RSA_BITS = 2048

export interface SigningKey {
  readonly key: webcrypto.CryptoKey
  readonly publicKey: webcrypto.CryptoKey
  readonly algorithm: { readonly name: string; readonly hash: string }
}

/**
 * Imports a CA's private key.
 *
 * @throws `invalid-ca-key`
 */
export async function importSigningKey(keyPem: string): Promise<SigningKey> {
  const object = readKey(keyPem)
  const { key, signing } = kindOf(object)
  const pkcs8 = object.export({ type: 'pkcs8', format: 'der' })
  const spki = createPublicKey(object).export({ type: 'spki', format: 'der' })
  return {
    key: await webcrypto.subtle.importKey('pkcs8', pkcs8, key, false, ['sign']),
    publicKey: await webcrypto.subtle.importKey('spki', spki, key, true, ['verify']),
    algorithm: signing,
  }
}

/**
 * Checks that a key is allowed for a CA.
 *
 * @throws `invalid-ca-key`
 */
export function checkSigningKey(keyPem: string): void {
  kindOf(readKey(keyPem))
}

function readKey(keyPem: string): KeyObject {
  try {
    return createPrivateKey(keyPem)
  } catch (error) {
    throw invalidArgument('invalid-ca-key', `the CA key cannot be read: ${messageOf(error)}`, { cause: error })
  }
}

function kindOf(key: KeyObject): KeyKind {
  const { namedCurve, modulusLength } = key.asymmetricKeyDetails ?? {}
  const curve = key.asymmetricKeyType === 'ec' ? CURVES[namedCurve ?? ''] : undefined
  if (curve) {
    const [name, hash] = curve
    return { key: { name: 'ECDSA', namedCurve: name }, signing: { name: 'ECDSA', hash } }
  }
  if (key.asymmetricKeyType === 'rsa' && (modulusLength ?? 0) >= MIN_RSA_BITS) {
    const signing = { name: 'RSASSA-PKCS1-v1_5', hash: 'SHA-256' }
    return { key: signing, signing }
  }
  throw invalidArgument(
    'invalid-ca-key',
    'the key of a CA has to be ECDSA (P-256, P-384, P-521) or RSA of 2048 bits or more',
  )
}
