/**
 * Reads the certificates that users supply. These are secrets with the label `essaim.certificate`, which hold a chain
 * and its key as PEM.
 */
import { createPrivateKey, type KeyObject } from 'node:crypto'
import { createSecureContext } from 'node:tls'
import type { SecretSpec } from '../../../proto/gen/objects.ts'
import { parseCertificates, normalPem } from '../../shared/base/certificate-chain.ts'
import { EssaimError, invalidArgument, messageOf } from '../../shared/base/errors.ts'
import { defineSelection, type ReadView } from '../store/index.ts'
import { isDomain, wildcardOf } from '../../shared/syntax/domains.ts'

const LABEL = 'essaim.certificate'
/** Every node receives the chain. Real ones have less than 8 KiB. */
const MAX_CHAIN_BYTES = 32 * 1024

export interface KeyedChain {
  readonly domains: readonly string[]
  readonly chainPem: string
  readonly keyPem: string
  readonly notBeforeMs: number
  readonly notAfterMs: number
}

export interface OwnCertificate extends KeyedChain {
  readonly secretId: string
  readonly secretName: string
  /** It is only served until the authority has issued one for the name. The label has the value `temporary`. */
  readonly isTemporary: boolean
}

/**
 * Reads a chain and its key, and checks that a TLS server can use them. Any other text around them is dropped.
 *
 * @throws invalid-argument `bad-certificate`
 */
export function readKeyedChain(pem: string): KeyedChain {
  const [leaf] = parseCertificates(pem)
  if (!leaf) throw badCertificate('there is no certificate in PEM format')
  const key = privateKeyIn(pem)
  if (!leaf.checkPrivateKey(key)) throw badCertificate('the private key does not belong to the first certificate')
  const names = (leaf.subjectAltName ?? '').toLowerCase().split(', ')
  const domains = names.flatMap((name) => (name.startsWith('dns:') ? [name.slice('dns:'.length)] : [])).filter(isDomain)
  if (domains.length === 0) throw badCertificate('it has no DNS name among its subject alternative names')
  const chainPem = normalPem(pem)
  if (chainPem.length > MAX_CHAIN_BYTES) throw badCertificate(`the chain has more than ${MAX_CHAIN_BYTES} bytes`)
  const keyPem = key.export({ type: 'pkcs8', format: 'pem' }).toString()
  try {
    // Debian's OpenSSL has this security level, so the proxy would refuse the same keys and signatures.
    createSecureContext({ cert: chainPem, key: keyPem, ciphers: 'DEFAULT:@SECLEVEL=2' })
  } catch (error) {
    throw badCertificate(messageOf(error))
  }
  return {
    domains,
    chainPem,
    keyPem,
    notBeforeMs: leaf.validFromDate.getTime(),
    notAfterMs: leaf.validToDate.getTime(),
  }
}

function privateKeyIn(pem: string): KeyObject {
  try {
    return createPrivateKey(pem)
  } catch {
    throw badCertificate('there is no private key in PEM format, or it has a passphrase')
  }
}

const badCertificate = (why: string): EssaimError =>
  invalidArgument('bad-certificate', `cannot use the certificate for HTTPS: ${why}`)

const isLabelled = (spec: SecretSpec | undefined): spec is SecretSpec =>
  (spec?.annotations?.labels[LABEL] ?? 'false') !== 'false'

const listLabelled = defineSelection('secret', ({ spec }) => isLabelled(spec))

/** @throws invalid-argument `bad-certificate` if the secret has the label, but no usable certificate */
export function validateOwnCertificate(spec: SecretSpec | undefined): void {
  if (isLabelled(spec)) readKeyedChain(spec.data.toString())
}

/** Cache: reading a chain takes about a millisecond, and specs are immutable. */
const chains = new WeakMap<SecretSpec, KeyedChain | undefined>()

function chainOf(spec: SecretSpec): KeyedChain | undefined {
  try {
    if (!chains.has(spec)) chains.set(spec, readKeyedChain(spec.data.toString()))
  } catch (error) {
    if (!(error instanceof EssaimError)) throw error
    // Earlier versions accepted the label on any secret.
    chains.set(spec, undefined)
  }
  return chains.get(spec)
}

/** The users' certificates by name. If several contain a name, it belongs to the one that expires last. */
export class OwnCertificates {
  readonly byDomain = new Map<string, OwnCertificate>()

  constructor(view: ReadView) {
    const all = listLabelled(view).flatMap(({ id, spec }) => {
      const chain = spec && chainOf(spec)
      const { name: secretName = '', labels = {} } = spec?.annotations ?? {}
      return chain ? [{ ...chain, secretId: id, secretName, isTemporary: labels[LABEL] === 'temporary' }] : []
    })
    const isIssued = (name: string): boolean => view.get('acmeCertificate', name)?.issued !== undefined
    all.sort((left, right) => left.notAfterMs - right.notAfterMs)
    for (const certificate of all.filter(({ isTemporary }) => !isTemporary)) {
      for (const domain of certificate.domains) this.byDomain.set(domain, certificate)
    }
    for (const certificate of all.filter(({ isTemporary }) => isTemporary)) {
      for (const domain of certificate.domains) {
        const isReplaced =
          isIssued(domain) || isIssued(wildcardOf(domain)) || this.covering(domain)?.isTemporary === false
        if (!isReplaced) this.byDomain.set(domain, certificate)
      }
    }
  }

  covering(domain: string): OwnCertificate | undefined {
    return this.byDomain.get(domain) ?? this.byDomain.get(wildcardOf(domain))
  }
}
