/** Encodes the cluster's state for its file. Only the parts that have changed are encoded again. */
import { memoize } from '../shared/base/memoize.ts'
import type { ClusterNetworkState } from './contract.ts'
import { listAllBlocks, type Endpoints } from './plan/cluster-groups.ts'

const encodeList = memoize((list: readonly object[]) => Buffer.from(JSON.stringify(list)))

/** Encodes the items of a JSON array, each with a comma before it. */
const encodeBlock = memoize((block: Endpoints) => Buffer.from(`,${JSON.stringify(block).slice(1, -1)}`))

/** Returns the chunks of one JSON document. The endpoints are grouped by network and block. */
export function encodeCluster(cluster: ClusterNetworkState): readonly Uint8Array[] {
  const { networks, peers, services, endpoints: _, ...rest } = cluster
  const lists = Object.entries({ networks, peers, services })
  const blocks = listAllBlocks(cluster).map(encodeBlock)
  const withoutClosingBrace = JSON.stringify(rest).slice(0, -1)
  return [
    Buffer.from(withoutClosingBrace),
    ...lists.flatMap(([name, list]) => [Buffer.from(`,"${name}":`), encodeList(list)]),
    Buffer.from(',"endpoints":['),
    ...blocks.map((block, index) => (index === 0 ? block.subarray(','.length) : block)),
    Buffer.from(']}'),
  ]
}
