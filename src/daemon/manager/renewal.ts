/** Renews the certificate of a manager. */
import type { Clock } from '../../shared/base/clock.ts'
import type { Logger } from '../../shared/base/logger.ts'
import type { Random } from '../../shared/base/random.ts'
import { createRequest } from '../../manager/ca/authority.ts'
import { checkValidAt, isValidAt, requestRenewal } from '../../manager/ca/index.ts'
import { issuingRoot, MIN_CERTIFICATE_LIFE_MS, trustRoot } from '../../manager/ca/issuance.ts'
import { createSigner } from '../../manager/ca/service.ts'
import type { Manager } from '../../manager/index.ts'
import type { NodeCredentials } from '../../manager/rpc/index.ts'
import type { NodeIdentity } from '../../shared/peer/identity.ts'

export interface ManagerRenewalComponents {
  readonly clock: Clock
  readonly random: Random
  readonly logger: Logger
  readonly manager: Pick<Manager, 'managers' | 'store'>
}

/**
 * Returns the next certificate. Normally the cluster issues it, as for every node.
 *
 * A node with an expired certificate cannot ask. If all managers were off until their certificates expired, none of
 * them could renew. So a manager with an expired certificate signs a short-lived one for itself, and uses it to ask the
 * cluster. This gives it no new permissions: its log already contains the root's key. The other managers know it by its
 * id, and decide whether it is still a manager. The same helps a manager whose certificate is from the future, because
 * its clock was wrong.
 */
export async function nextCertificate(
  components: ManagerRenewalComponents,
  current: NodeCredentials,
  identity: NodeIdentity,
  signal: AbortSignal,
): Promise<NodeCredentials> {
  const { clock, manager } = components
  const own = isValidAt(current.certificate, clock.wallMs()) ? undefined : await selfIssued(components, identity)
  if (own) return own
  const addresses = manager.managers().managers.map(({ address }) => address)
  const issued = await requestRenewal(addresses, current, identity.clusterId, signal)
  checkValidAt(issued.credentials.certificate, clock.wallMs())
  return issued.credentials
}

/** Returns undefined if an external CA holds the root's key. */
async function selfIssued(
  components: ManagerRenewalComponents,
  identity: NodeIdentity,
): Promise<NodeCredentials | undefined> {
  const { clock, logger, manager } = components
  const cluster = manager.store.view((view) => view.cluster())
  const issuing = cluster && issuingRoot(cluster, clock.wallMs())
  if (!issuing || issuing.keyPem === '') return undefined
  const { csrPem, privateKeyPem } = await createRequest()
  const signer = await createSigner(components, cluster, issuing)
  const certificatePem = await signer.sign(csrPem, identity, MIN_CERTIFICATE_LIFE_MS)
  logger.warn(
    { nodeId: identity.nodeId },
    'manager certificate expired; using a temporary one to request a new certificate',
  )
  return { ca: trustRoot(cluster), certificate: `${certificatePem}${issuing.chainPem}`, privateKey: privateKeyPem }
}
