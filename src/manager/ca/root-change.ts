/**
 * Executes the decisions of root-plan.ts: creates the next root, has it signed by the old one, and checks that external
 * CAs are reachable.
 */
import { failedPrecondition } from '../../shared/base/errors.ts'
import type { Random } from '../../shared/base/random.ts'
import type { Cluster, ClusterSpec, ExternalCa, RootCa } from '../../../proto/gen/objects.ts'
import type { CredentialSource } from '../../shared/peer/credentials.ts'
import { parseCertificates, isIssuedBy, normalPem } from '../../shared/base/certificate-chain.ts'
import { externalCasFor, noExternalCa, planRoot, withRotation } from './root-plan.ts'

export interface RootChangeComponents {
  readonly random: Random
  nowMs(): number
  /** Credentials for calls to an external CA; absent if there can be none. */
  readonly credentials?: CredentialSource
}

/**
 * Returns the cluster's root CA for a new spec. Errors are meant for the user, and nothing has changed when one is
 * thrown.
 *
 * Loads the X.509 library only when a root is created or signed.
 * @throws failed-precondition `no-cluster`, `external-to-external`, `cross-signing-failed`; invalid-argument
 *   `external-ca-missing`
 */
export async function changedRoot(
  components: RootChangeComponents,
  cluster: Cluster,
  spec: ClusterSpec,
): Promise<RootCa> {
  const root = cluster.rootCa
  if (!root) throw failedPrecondition('no-cluster', 'this manager has no cluster yet')
  const plan = planRoot(cluster, spec, components.nowMs())
  switch (plan.kind) {
    case 'keep':
      await checkExternal(components, cluster, spec, root)
      return root
    case 'return':
      await checkSigner(
        components,
        cluster,
        spec,
        { certificatePem: root.certificatePem, keyPem: plan.keyPem },
        'desired',
      )
      return { ...root, keyPem: plan.keyPem, rotation: undefined, lastForcedRotation: spec.caForceRotate }
    case 'rekey': {
      const { rotation } = root
      if (!rotation) return root
      await checkSigner(
        components,
        cluster,
        spec,
        { certificatePem: rotation.certificatePem, keyPem: plan.keyPem },
        'desired',
      )
      return withRotation(root, { ...rotation, keyPem: plan.keyPem }, spec)
    }
    case 'rotate': {
      const { createRoot } = await import('./authority.ts')
      const next = plan.to === 'new' ? await createRoot(components, components.nowMs()) : plan.to
      if (plan.to !== 'new') await checkSigner(components, cluster, spec, next, 'desired')
      const crossSignedPem = await crossSigned(components, cluster, spec, next)
      return withRotation(
        root,
        { certificatePem: normalPem(next.certificatePem), keyPem: next.keyPem, crossSignedPem },
        spec,
      )
    }
  }
}

/** Checks that an update does not remove the external CA that signs now. */
async function checkExternal(
  components: RootChangeComponents,
  cluster: Cluster,
  spec: ClusterSpec,
  root: RootCa,
): Promise<void> {
  const before = JSON.stringify(cluster.spec?.externalCas ?? [])
  if (JSON.stringify(spec.externalCas) === before) return
  const signing = root.rotation ?? root
  if (signing.keyPem === '')
    await checkReachable(
      components,
      externalCasFor(cluster, spec, signing.certificatePem),
      root.rotation ? 'next' : 'current',
    )
}

type Material = { readonly certificatePem: string; readonly keyPem: string }

async function checkSigner(
  components: RootChangeComponents,
  cluster: Cluster,
  spec: ClusterSpec,
  material: Material,
  which: 'desired' | 'next',
): Promise<void> {
  if (material.keyPem === '') {
    await checkReachable(components, externalCasFor(cluster, spec, material.certificatePem), which)
    return
  }
  const { checkPair } = await import('./authority.ts')
  const { checkSigningKey } = await import('./signing-key.ts')
  checkSigningKey(material.keyPem)
  checkPair(material)
}

/** Checks that a TLS handshake with at least one CA succeeds. A rotation to an unreachable CA would never end. */
async function checkReachable(
  components: RootChangeComponents,
  cas: readonly ExternalCa[],
  which: 'current' | 'desired' | 'next',
): Promise<void> {
  const { credentials } = components
  if (!credentials || cas.length === 0) throw noExternalCa(which)
  const { isReachable } = await import('./external.ts')
  for (const ca of cas) if (await isReachable({ credentials }, ca)) return
  throw noExternalCa(which)
}

/** Signs the next root with the old one, using the local key or the external CA. */
async function crossSigned(
  components: RootChangeComponents,
  cluster: Cluster,
  spec: ClusterSpec,
  next: Material,
): Promise<string> {
  const root = cluster.rootCa
  const { crossSign, crossSignRequest } = await import('./authority.ts')
  if (root && root.keyPem !== '') {
    return normalPem(
      await crossSign(components, { certificatePem: root.certificatePem, keyPem: root.keyPem }, next.certificatePem),
    )
  }
  if (next.keyPem === '') {
    throw failedPrecondition(
      'external-to-external',
      'rotating from one external CA to a different external CA is not supported',
      { facts: { status: 400 } },
    )
  }
  const old = externalCasFor(cluster, spec, root?.certificatePem ?? '')
  const { credentials } = components
  if (!credentials || old.length === 0) throw noExternalCa('current')
  const { externalCrossSign } = await import('./external.ts')
  const signed = normalPem(
    await externalCrossSign({ credentials }, old, {
      csrPem: await crossSignRequest(next),
      certificatePem: next.certificatePem,
    }),
  )
  checkCrossSigned(signed, root?.certificatePem ?? '', next.certificatePem)
  return signed
}

/**
 * Checks the cross-signed certificate. If the external CA's profile "CA" did not create a CA certificate, all nodes
 * would refuse each other.
 */
function checkCrossSigned(signedPem: string, oldPem: string, nextPem: string): void {
  const [signed] = parseCertificates(signedPem)
  const [old] = parseCertificates(oldPem)
  const [next] = parseCertificates(nextPem)
  if (signed && old && next && signed.ca && isIssuedBy(signed, old) && signed.publicKey.equals(next.publicKey)) return
  throw failedPrecondition(
    'cross-signing-failed',
    'the external CA did not sign the new root as a CA: its profile "CA" has to allow that',
  )
}
