/**
 * A node's certificate files: `swarm-root-ca.crt`, `swarm-node.crt`, `swarm-node.key`. All have mode 0600 and are
 * written atomically.
 *
 * On a manager with autolock, the key file is encrypted with the unlock key (PKCS #8, AES-256). The key is written
 * before the certificate. After a crash in between, the two do not match. So the previous key is kept until both are
 * written, and `read` tries it too.
 */
import { createPrivateKey, X509Certificate } from 'node:crypto'
import { chmod, mkdir } from 'node:fs/promises'
import path from 'node:path'
import { readWithSpare, removeWithSpare, writeWithSpare } from '../../../shared/base/checked-file.ts'
import { writeDurably } from '../../../shared/base/durable-file.ts'
import { dataLoss, failedPrecondition, hasCode } from '../../../shared/base/errors.ts'
import type { NodeCredentials } from '../../../shared/peer/credentials.ts'

const ROOT_FILE = 'swarm-root-ca.crt'
const CERTIFICATE_FILE = 'swarm-node.crt'
const KEY_FILE = 'swarm-node.key'
const PREVIOUS_KEY_FILE = 'swarm-node.key.previous'

export class CertificateFiles {
  readonly #dir: string

  constructor(dir: string) {
    this.#dir = dir
  }

  /**
   * Returns undefined if there are no files.
   *
   * @throws `swarm-locked` if the key is encrypted and `unlockKey` does not decrypt it
   */
  async read(unlockKey?: string): Promise<NodeCredentials | undefined> {
    const names = [ROOT_FILE, CERTIFICATE_FILE, KEY_FILE, PREVIOUS_KEY_FILE]
    const [ca, certificate, key, previousKey] = names.map((name) => this.#read(name))
    if (ca === undefined || certificate === undefined || (key === undefined && previousKey === undefined))
      return undefined
    for (const sealed of [key, previousKey]) {
      if (sealed === undefined) continue
      const privateKey = openKey(sealed, unlockKey)
      if (isKeyOf(certificate, privateKey)) return { ca, certificate, privateKey }
    }
    throw dataLoss(
      'certificate-mismatch',
      `${path.join(this.#dir, KEY_FILE)} is not the key of ${CERTIFICATE_FILE}: leave the swarm and join again`,
    )
  }

  /** @throws failed-precondition `swarm-locked` if the key cannot be decrypted */
  async write(credentials: NodeCredentials, unlockKey?: string): Promise<void> {
    await mkdir(this.#dir, { recursive: true, mode: 0o700 })
    await chmod(this.#dir, 0o700)
    await this.#keepPreviousKey(unlockKey)
    await writeWithSpare(path.join(this.#dir, ROOT_FILE), credentials.ca)
    await writeWithSpare(path.join(this.#dir, KEY_FILE), sealKey(credentials.privateKey, unlockKey))
    await writeWithSpare(path.join(this.#dir, CERTIFICATE_FILE), credentials.certificate)
    await removeWithSpare(path.join(this.#dir, PREVIOUS_KEY_FILE))
  }

  /** Returns the root certificate, which is never encrypted. Undefined if there is none. */
  readRoot(): string | undefined {
    return this.#read(ROOT_FILE)
  }

  #read(name: string): string | undefined {
    return readWithSpare(path.join(this.#dir, name), (text) => /^-----END [A-Z ]+-----/m.test(text))
  }

  /**
   * Copies the key file to `PREVIOUS_KEY_FILE`, unless it does not match the certificate. In that case an earlier write
   * failed half-way, and `PREVIOUS_KEY_FILE` has the only matching key.
   */
  async #keepPreviousKey(unlockKey: string | undefined): Promise<void> {
    const key = this.#read(KEY_FILE)
    const certificate = this.#read(CERTIFICATE_FILE)
    if (key === undefined || certificate === undefined) return
    try {
      if (!isKeyOf(certificate, openKey(key, unlockKey))) return
    } catch (error) {
      // The key file is still encrypted with the old unlock key. It cannot be checked, and is copied as it is.
      if (!hasCode(error, 'swarm-locked')) throw error
    }
    await writeDurably(path.join(this.#dir, PREVIOUS_KEY_FILE), key)
  }
}

export function swarmLocked(): Error {
  return failedPrecondition(
    'swarm-locked',
    'Swarm is encrypted and needs to be unlocked before it can be used. Please use "docker swarm unlock" to unlock it.',
    { facts: { status: 503 } },
  )
}

function sealKey(privateKeyPem: string, unlockKey: string | undefined): string {
  if (unlockKey === undefined || unlockKey === '') return privateKeyPem
  return createPrivateKey(privateKeyPem)
    .export({ type: 'pkcs8', format: 'pem', cipher: 'aes-256-cbc', passphrase: unlockKey })
    .toString()
}

function openKey(pem: string, unlockKey: string | undefined): string {
  if (!pem.includes('ENCRYPTED PRIVATE KEY')) return pem
  if (unlockKey === undefined || unlockKey === '') throw swarmLocked()
  try {
    return createPrivateKey({ key: pem, passphrase: unlockKey }).export({ type: 'pkcs8', format: 'pem' }).toString()
  } catch {
    throw swarmLocked()
  }
}

function isKeyOf(certificate: string, privateKey: string): boolean {
  return new X509Certificate(certificate).checkPrivateKey(createPrivateKey(privateKey))
}
