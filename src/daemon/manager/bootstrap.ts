/**
 * Creates the first manager of a new cluster: root CA, ids, the node's certificate and the first objects of the store.
 */
import { readFile } from 'node:fs/promises'
import path from 'node:path'
import type { Clock } from '../../shared/base/clock.ts'
import { failedPrecondition, systemErrorCode } from '../../shared/base/errors.ts'
import { newClusterObjectId } from '../../shared/base/ids.ts'
import type { Random } from '../../shared/base/random.ts'
import type { Cluster, ClusterSpec, Node } from '../../../proto/gen/objects.ts'
import { createRequest, createRoot, rootSigner, type RootMaterial, type Signer } from '../../manager/ca/authority.ts'
import { normalPem } from '../../shared/base/certificate-chain.ts'
import { externalSigner } from '../../manager/ca/external.ts'
import { certificateLifeMs } from '../../manager/ca/issuance.ts'
import { checkSpec, completeSpec, newCluster, newFirstNode } from '../../manager/membership/index.ts'
import { RotatingCredentials, type NodeCredentials } from '../../manager/rpc/index.ts'
import { decodeSpec, type BootstrapRequest } from './configuration.ts'

export const FIRST_RAFT_ID = 1

export interface Bootstrapped {
  readonly credentials: NodeCredentials
  readonly cluster: Cluster
  readonly node: Node
}

/** @throws failed-precondition `external-ca-root-missing` if an external CA has no root certificate */
export async function bootstrapCluster(
  components: { readonly clock: Clock; readonly random: Random },
  request: BootstrapRequest,
  place: { readonly address: string; readonly certificatesDir: string },
): Promise<Bootstrapped> {
  const { random } = components
  const spec = completeSpec(decodeSpec(request.specBase64))
  checkSpec(spec)
  const { root, signer } = await authorityFor(components, spec, place.certificatesDir)
  const clusterId = newClusterObjectId(random)
  const nodeId = newClusterObjectId(random)
  const { csrPem, privateKeyPem } = await createRequest()
  const certificatePem = await signer.sign(csrPem, { nodeId, role: 'manager', clusterId }, certificateLifeMs(spec))
  const cluster = newCluster(
    {
      clusterId,
      spec: { ...spec, signingCaCertificatePem: '', signingCaKeyPem: '' },
      rootCertificatePem: root.certificatePem,
      rootKeyPem: root.keyPem,
      defaultAddressPool: request.defaultAddressPool,
      subnetSize: request.subnetSize,
      dataPathPort: request.dataPathPort,
    },
    random,
  )
  const node = newFirstNode({
    nodeId,
    certificatePem,
    raftId: FIRST_RAFT_ID,
    address: place.address,
    availability: request.availability,
  })
  return {
    credentials: { ca: root.certificatePem, certificate: certificatePem, privateKey: privateKeyPem },
    cluster,
    node,
  }
}

/**
 * Returns the root CA: a new CA, the CA in the spec, or an external CA, whose certificate must be
 * available.
 */
async function authorityFor(
  components: { readonly clock: Clock; readonly random: Random },
  spec: ClusterSpec,
  certificatesDir: string,
): Promise<{ readonly root: RootMaterial; readonly signer: Signer }> {
  const own = { random: components.random, nowMs: () => components.clock.wallMs() }
  if (spec.externalCas.length > 0) {
    const certificatePem = await externalRoot(spec, certificatesDir)
    const credentials = new RotatingCredentials({ ca: certificatePem, certificate: '', privateKey: '' })
    return {
      root: { certificatePem, keyPem: '' },
      signer: externalSigner({ credentials }, spec.externalCas, certificatePem),
    }
  }
  const given = spec.signingCaCertificatePem !== '' && spec.signingCaKeyPem !== ''
  const root = given
    ? { certificatePem: normalPem(spec.signingCaCertificatePem), keyPem: spec.signingCaKeyPem }
    : await createRoot(components, components.clock.wallMs())
  return { root, signer: await rootSigner(own, root) }
}

/** Returns the external CA's root certificate. As in Docker, it is in the spec or in the file `swarm-root-ca.crt`. */
async function externalRoot(spec: ClusterSpec, certificatesDir: string): Promise<string> {
  const given = spec.externalCas.find((ca) => ca.caCertificatePem !== '')?.caCertificatePem
  if (given !== undefined) return normalPem(given)
  const file = path.join(certificatesDir, 'swarm-root-ca.crt')
  try {
    return normalPem(await readFile(file, 'utf8'))
  } catch (error) {
    if (systemErrorCode(error) !== 'ENOENT') throw error
    throw failedPrecondition(
      'external-ca-root-missing',
      `an external CA needs its root certificate: give it with --external-ca cacert=…, or place it at ${file}`,
    )
  }
}
