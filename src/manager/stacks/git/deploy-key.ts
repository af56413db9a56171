/** Creates SSH keys in the formats of OpenSSH's PROTOCOL.key and RFC 8709, which Node.js cannot write. */
import { generateKeyPairSync, hash } from 'node:crypto'

const TYPE = 'ssh-ed25519'

function toNumber(value: number): Buffer {
  const bytes = Buffer.alloc(4)
  bytes.writeUInt32BE(value)
  return bytes
}

const toStrings = (...values: readonly (string | Buffer)[]): Buffer =>
  Buffer.concat(values.flatMap((value) => [toNumber(Buffer.byteLength(value)), Buffer.from(value)]))

export function createDeployKey(comment: string): { readonly privateKey: string; readonly publicKey: string } {
  const { d = '', x = '' } = generateKeyPairSync('ed25519').privateKey.export({ format: 'jwk' })
  const seed = Buffer.from(d, 'base64url')
  const point = Buffer.from(x, 'base64url')
  const publicKey = toStrings(TYPE, point)
  // The private section starts with two equal check numbers, which detect a wrong passphrase. It is padded to a
  // multiple of 8 bytes.
  const secret = Buffer.concat([Buffer.alloc(8), toStrings(TYPE, point, Buffer.concat([seed, point]), '')])
  const missingBytes = (8 - (secret.length % 8)) % 8
  const padding = Buffer.from([1, 2, 3, 4, 5, 6, 7]).subarray(0, missingBytes)
  const padded = Buffer.concat([secret, padding])
  const header = [Buffer.from('openssh-key-v1\0'), toStrings('none', 'none', ''), toNumber(1)]
  const lines = Buffer.concat([...header, toStrings(publicKey, padded)])
    .toString('base64')
    .replaceAll(/.{1,70}/g, '$&\n')
  return {
    privateKey: `-----BEGIN OPENSSH PRIVATE KEY-----\n${lines}-----END OPENSSH PRIVATE KEY-----\n`,
    publicKey: `${TYPE} ${publicKey.toString('base64')} ${comment}`,
  }
}

/** Returns the type and the fingerprint of a public key, as `ssh-keygen -l` shows it. */
export function formatFingerprint(key: string): string {
  const [type = '', data = ''] = key.split(' ')
  return `${type} SHA256:${hash('sha256', Buffer.from(data, 'base64'), 'base64').replace(/=+$/, '')}`
}
