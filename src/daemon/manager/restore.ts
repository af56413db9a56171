/** Creates the first manager of a cluster from a backup. bootstrap.ts does the same for a new cluster. */
import { createReadStream } from 'node:fs'
import type { Clock } from '../../shared/base/clock.ts'
import { dataLoss, failedPrecondition } from '../../shared/base/errors.ts'
import { FEATURE_LEVEL } from '../../shared/base/feature-level.ts'
import { newClusterObjectId } from '../../shared/base/ids.ts'
import type { Random } from '../../shared/base/random.ts'
import { NodeAvailability, type Cluster, type Node } from '../../../proto/gen/objects.ts'
import { createRequest } from '../../manager/ca/authority.ts'
import { certificateLifeMs, issuingRoot, trustRoot } from '../../manager/ca/issuance.ts'
import { createSigner } from '../../manager/ca/service.ts'
import { backupKeyBytes, openBackup, writeRestoredLog } from '../../manager/backup/state/index.ts'
import { newFirstNode } from '../../manager/membership/index.ts'
import { RotatingCredentials, type NodeCredentials } from '../../manager/rpc/index.ts'
import { objectsIn } from '../../manager/store/index.ts'
import type { RestoreRequest } from './configuration.ts'

export interface Restored {
  readonly credentials: NodeCredentials
  readonly raftId: number
  /** This machine as a new node of the restored cluster. */
  readonly node: Node
}

/** @throws failed-precondition `backup-version` if a later version made the backup; data-loss `backup-damaged` */
export async function restoreCluster(
  components: { readonly clock: Clock; readonly random: Random },
  request: RestoreRequest,
  place: {
    readonly address: string
    readonly raftPort: number
    readonly raftDir: string
    readonly raftKey: Uint8Array
  },
): Promise<Restored> {
  const cluster = await clusterIn(request)
  const restored = await firstNode(components, cluster, place.address)
  const { address, raftPort, raftDir: dir, raftKey: key } = place
  const self = { raftId: restored.raftId, nodeId: restored.node.id, address, raftPort }
  await writeRestoredLog(components, { dir, key, self }, await opened(request))
  return restored
}

async function opened(request: RestoreRequest): ReturnType<typeof openBackup> {
  const backup = await openBackup(backupKeyBytes(request.key), createReadStream(request.file))
  if (backup.meta.featureLevel > FEATURE_LEVEL)
    throw failedPrecondition('backup-version', 'the backup was made by a later version')
  return backup
}

/**
 * Returns the cluster object. It comes first, but the whole backup is read, so that a corrupt file is refused before
 * anything is created.
 */
async function clusterIn(request: RestoreRequest): Promise<Cluster> {
  const { chunks } = await opened(request)
  let cluster: Cluster | undefined
  for await (const { kind, object } of objectsIn(chunks)) if (kind === 'cluster') cluster = object as Cluster
  if (!cluster) throw dataLoss('backup-damaged', 'the backup does not contain a cluster')
  return cluster
}

async function firstNode(
  components: { readonly clock: Clock; readonly random: Random },
  cluster: Cluster,
  address: string,
): Promise<Restored> {
  const { clock, random } = components
  const ca = trustRoot(cluster)
  const issuing = issuingRoot(cluster, clock.wallMs())
  const credentials = new RotatingCredentials({ ca, certificate: '', privateKey: '' })
  const signer = await createSigner({ clock, random, credentials }, cluster, issuing)
  const nodeId = newClusterObjectId(random)
  const { csrPem, privateKeyPem } = await createRequest()
  const signed = await signer.sign(
    csrPem,
    { nodeId, role: 'manager', clusterId: cluster.id },
    certificateLifeMs(cluster.spec),
  )
  const certificatePem = `${signed}${issuing.chainPem}`
  // Raft ids are never used twice.
  const raftId = cluster.nextRaftId
  const node = newFirstNode({ nodeId, certificatePem, raftId, address, availability: NodeAvailability.ACTIVE })
  return { credentials: { ca, certificate: certificatePem, privateKey: privateKeyPem }, raftId, node }
}
