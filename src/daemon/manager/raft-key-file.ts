/**
 * Stores the keys of the Raft log in `raft-keys.json` (mode 0600). They are plain, or encrypted with the unlock key of
 * an autolocked swarm: AES-256-GCM with a key derived by HKDF.
 */
import { createCipheriv, createDecipheriv, hkdfSync, randomBytes } from 'node:crypto'
import path from 'node:path'
import { dataLoss, hasCode } from '../../shared/base/errors.ts'
import { swarmLocked, unlockKeyBytes } from '../../manager/ca/index.ts'
import { readWithSpare, writeWithSpare } from '../../shared/base/checked-file.ts'
import type { RaftKeys } from '../../manager/raft/contract.ts'

const FILE = 'raft-keys.json'
const KEY_BYTES = 32
const IV_BYTES = 12
const TAG_BYTES = 16

interface KeyCopy {
  readonly sealed: boolean
  /** Base64 of the current key, followed by the previous key if there is one. */
  readonly keys: string
}

interface KeyFile extends KeyCopy {
  /**
   * Set while the unlock key changes: the same keys, encrypted with the other unlock key. The certificate's private key
   * is encrypted too, in another file. After a crash, that file may need the old or the new unlock key, so both must
   * open this one.
   */
  readonly other?: KeyCopy
}

export interface FoundKeys {
  readonly keys: RaftKeys
  /** A change of the unlock key was interrupted. Both unlock keys open the file. */
  readonly changing: boolean
}

export function newRaftKey(): Uint8Array {
  return new Uint8Array(randomBytes(KEY_BYTES))
}

/** Reads the keys. Returns undefined if there is no file. @throws `swarm-locked` if the unlock key does not open it */
export async function readRaftKeys(stateDir: string, unlockKey?: string): Promise<FoundKeys | undefined> {
  const file = path.join(stateDir, FILE)
  const text = readWithSpare(file)
  if (text === undefined) return undefined
  const { other, ...first } = parseKeyFile(file, text)
  const plain = openAny(other ? [first, other] : [first], unlockKey)
  if (plain.length !== KEY_BYTES && plain.length !== 2 * KEY_BYTES) throw dataLoss('raft-keys', `${file} is corrupt`)
  const current = new Uint8Array(plain.subarray(0, KEY_BYTES))
  const keys =
    plain.length === KEY_BYTES ? { current } : { current, previous: new Uint8Array(plain.subarray(KEY_BYTES)) }
  return { keys, changing: other !== undefined }
}

/** Writes the keys. `unlockKey` is '' for no encryption. With `otherUnlockKey`, either key opens the file. */
export async function writeRaftKeys(
  stateDir: string,
  keys: RaftKeys,
  unlockKey: string,
  otherUnlockKey = unlockKey,
): Promise<void> {
  const plain = Buffer.concat([keys.current, keys.previous ?? Buffer.alloc(0)])
  const content: KeyFile = {
    ...copyFor(plain, unlockKey),
    ...(otherUnlockKey === unlockKey ? {} : { other: copyFor(plain, otherUnlockKey) }),
  }
  await writeWithSpare(path.join(stateDir, FILE), JSON.stringify(content))
}

function parseKeyFile(file: string, text: string): KeyFile {
  try {
    return JSON.parse(text) as KeyFile
  } catch {
    // The parser's own message quotes the text, which is secret.
    throw dataLoss('raft-keys', `${file} is corrupt`)
  }
}

function copyFor(plain: Buffer, unlockKey: string): KeyCopy {
  return unlockKey === ''
    ? { sealed: false, keys: plain.toString('base64') }
    : { sealed: true, keys: seal(plain, unlockKey).toString('base64') }
}

function openAny(copies: readonly KeyCopy[], unlockKey: string | undefined): Buffer {
  const open = copies.find(({ sealed }) => !sealed)
  if (open) return Buffer.from(open.keys, 'base64')
  for (const { keys } of copies.slice(0, -1)) {
    try {
      return unseal(Buffer.from(keys, 'base64'), unlockKey)
    } catch (error) {
      if (!hasCode(error, 'swarm-locked')) throw error
    }
  }
  return unseal(Buffer.from(copies.at(-1)?.keys ?? '', 'base64'), unlockKey)
}

function sealingKey(unlockKey: string): Buffer {
  return Buffer.from(hkdfSync('sha256', unlockKeyBytes(unlockKey), Buffer.alloc(0), 'essaim raft keys', KEY_BYTES))
}

function seal(plain: Buffer, unlockKey: string): Buffer {
  const iv = randomBytes(IV_BYTES)
  const cipher = createCipheriv('aes-256-gcm', sealingKey(unlockKey), iv)
  const body = Buffer.concat([cipher.update(plain), cipher.final()])
  return Buffer.concat([iv, cipher.getAuthTag(), body])
}

function unseal(sealed: Buffer, unlockKey: string | undefined): Buffer {
  if (unlockKey === undefined || unlockKey === '') throw swarmLocked()
  const decipher = createDecipheriv('aes-256-gcm', sealingKey(unlockKey), sealed.subarray(0, IV_BYTES))
  decipher.setAuthTag(sealed.subarray(IV_BYTES, IV_BYTES + TAG_BYTES))
  try {
    return Buffer.concat([decipher.update(sealed.subarray(IV_BYTES + TAG_BYTES)), decipher.final()])
  } catch {
    throw swarmLocked()
  }
}
