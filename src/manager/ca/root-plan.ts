/**
 * Decides what an update of the cluster's spec means for the root CA. Pure. Rules and texts are the same as in swarm.
 *
 * During a rotation, every node trusts the old root until all nodes have a certificate from the new one. Those
 * certificates include the new root as an intermediate certificate, signed by the old root. root-rotation.ts completes
 * the rotation.
 */
import type { X509Certificate } from 'node:crypto'
import { invalidArgument } from '../../shared/base/errors.ts'
import type { Cluster, ClusterSpec, ExternalCa, RootCa } from '../../../proto/gen/objects.ts'
import { parseCertificates, normalPem, samePem } from '../../shared/base/certificate-chain.ts'

/** As in swarm. A root that expires sooner would have to be replaced again almost immediately. */
const MIN_ROOT_LIFE_MS = 365 * 24 * 3_600_000

export type RootPlan =
  | { readonly kind: 'keep' }
  /** The requested root is the current one. A rotation in progress is cancelled. */
  | { readonly kind: 'return'; readonly keyPem: string }
  /** A rotation to the requested root is already in progress. Only the key changes. */
  | { readonly kind: 'rekey'; readonly keyPem: string }
  | { readonly kind: 'rotate'; readonly to: 'new' | { readonly certificatePem: string; readonly keyPem: string } }

/**
 * Returns the plan for a new spec. Errors are meant for the user.
 *
 * @param nowMs wall-clock time
 * @throws invalid-argument `ca-key-alone`, `ca-certificate`, `external-ca-missing` if the requested root is unusable
 */
export function planRoot(cluster: Cluster, spec: ClusterSpec, nowMs: number): RootPlan {
  const { signingCaCertificatePem: given, signingCaKeyPem: keyPem } = spec
  if (given === '') {
    if (keyPem !== '')
      throw invalidArgument(
        'ca-key-alone',
        'if a signing CA key is provided, the signing CA cert must also be provided',
      )
    return spec.caForceRotate === (cluster.rootCa?.lastForcedRotation ?? 0)
      ? { kind: 'keep' }
      : { kind: 'rotate', to: 'new' }
  }
  const certificatePem = checkedRoot(given, nowMs)
  if (keyPem === '' && externalCasFor(cluster, spec, certificatePem).length === 0) throw noExternalCa('desired')
  if (samePem(certificatePem, cluster.rootCa?.certificatePem ?? '')) return { kind: 'return', keyPem }
  const rotation = cluster.rootCa?.rotation
  if (rotation && samePem(certificatePem, rotation.certificatePem)) return { kind: 'rekey', keyPem }
  return { kind: 'rotate', to: { certificatePem, keyPem } }
}

/**
 * Returns the external CAs in the spec that sign for this root. A CA without a certificate signs for the current root.
 */
export function externalCasFor(
  cluster: Cluster,
  spec: ClusterSpec | undefined,
  rootPem: string,
): readonly ExternalCa[] {
  const current = cluster.rootCa?.certificatePem ?? ''
  return (spec?.externalCas ?? []).filter((ca) =>
    samePem(ca.caCertificatePem === '' ? current : ca.caCertificatePem, rootPem),
  )
}

export function noExternalCa(which: 'current' | 'desired' | 'next'): Error {
  return invalidArgument(
    'external-ca-missing',
    `there must be at least one valid, reachable external CA corresponding to the ${which} CA certificate`,
  )
}

/**
 * Returns the root with a rotation started. A second rotation before the end of the first starts from the same old
 * root, which all nodes trust.
 */
export function withRotation(root: RootCa, rotation: NonNullable<RootCa['rotation']>, spec: ClusterSpec): RootCa {
  return { ...root, rotation, lastForcedRotation: spec.caForceRotate }
}

function checkedRoot(pem: string, nowMs: number): string {
  const found = parseCertificates(pem)
  const [root] = found
  if (!root) throw invalidArgument('ca-certificate', 'could not parse the desired CA certificate')
  if (found.length > 1)
    throw invalidArgument('ca-certificate', 'the desired CA certificate cannot contain multiple certificates')
  if (!root.ca || !isSelfSigned(root))
    throw invalidArgument('ca-certificate', 'the desired CA certificate has to be a self-signed CA certificate')
  if (root.validFromDate.getTime() > nowMs)
    throw invalidArgument('ca-certificate', 'the desired CA certificate is not valid yet')
  if (root.validToDate.getTime() < nowMs + MIN_ROOT_LIFE_MS)
    throw invalidArgument('ca-certificate', 'CA certificate expires too soon')
  return normalPem(pem)
}

function isSelfSigned(root: X509Certificate): boolean {
  return root.subject === root.issuer && root.verify(root.publicKey)
}
