import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { ClusterNetworkState } from '../../../src/overlay/contract.ts'
import type { FlowsToEnd, KernelStep } from '../../../src/overlay/model/steps.ts'
import type { PlaneState } from '../../../src/overlay/plane-state.ts'
import { StaleFlows } from '../../../src/overlay/stale-flows.ts'
import { silentLogger } from '../../../src/shared/base/logger.ts'

const ADDRESS = '10.0.1.5'
const NO_FLOWS = { dead: [], moved: [] }
const CLUSTER = {
  nodeId: 'own',
  networks: [{ id: 'ingress', ingress: true }, { id: 'backend' }],
  endpoints: [],
} as unknown as ClusterNetworkState

/** The node has no containers, so only the host can be searched. The first `failures` searches fail. */
function createNode(failures = 0) {
  let searches = 0
  const sought: string[] = []
  const run = async (steps: readonly KernelStep[]) => {
    for (const step of steps) if (step.do === 'flows.reset') sought.push(...step.flows.dead)
    if (steps.length > 0 && (searches += 1) <= failures) throw new Error('the search fails')
    return []
  }
  const state = { model: () => ({ sandboxes: [] }), store: { saveFlowsToEnd: () => undefined } }
  const flows = new StaleFlows({ state: state as unknown as PlaneState, kernel: { run }, logger: silentLogger })
  return {
    flows,
    sought,
    lose(
      lost: Partial<FlowsToEnd>,
      place: { readonly networkId: string; readonly nodeId: string },
      address = ADDRESS,
    ): void {
      const earlier = [{ ...place, address: `${address}/24` }] as unknown as ClusterNetworkState['endpoints']
      flows.add({ ...NO_FLOWS, ...lost }, CLUSTER, earlier)
    },
    async countSearches(): Promise<number> {
      flows.end(flows.revision)
      await flows.settled()
      return searches
    },
  }
}

for (const [kind, networkId, nodeId, isSearched] of [
  ['dead', 'ingress', 'other', true],
  ['silent', 'ingress', 'other', true],
  ['dead', 'backend', 'own', true],
  ['dead', 'backend', 'other', false],
  ['moved', 'ingress', 'other', false],
] as const)
  test(`the host is ${isSearched ? '' : 'not '}searched for a ${kind} task of the ${nodeId} node on ${networkId}`, async () => {
    const node = createNode()
    node.lose({ [kind]: [ADDRESS] }, { networkId, nodeId })
    assert.equal(await node.countSearches(), Number(isSearched))
  })

test('the host is searched only for those addresses of a task that it can reach', async () => {
  const node = createNode()
  node.lose({ dead: [ADDRESS] }, { networkId: 'backend', nodeId: 'other' })
  node.lose({ dead: ['10.255.0.5'] }, { networkId: 'ingress', nodeId: 'other' }, '10.255.0.5')
  await node.countSearches()
  assert.deepEqual(node.sought, ['10.255.0.5'])
})

test('the host is searched once for a task that ends during the search after its withdrawal', async () => {
  const node = createNode()
  const place = { networkId: 'ingress', nodeId: 'other' }
  node.lose({ moved: [ADDRESS] }, place)
  node.flows.end(node.flows.revision)
  node.lose({ dead: [ADDRESS] }, place)
  assert.equal(await node.countSearches(), 1)
})

test('a failed search of the host is repeated with the next change, and a successful one is not', async () => {
  const node = createNode(1)
  node.lose({ dead: [ADDRESS] }, { networkId: 'ingress', nodeId: 'other' })
  assert.equal(await node.countSearches(), 1)
  for (let change = 0; change < 2; change += 1) {
    node.lose({ dead: [ADDRESS] }, { networkId: 'backend', nodeId: 'other' })
    assert.equal(await node.countSearches(), 2)
  }
})

test('the host is searched for the flows that an earlier process has left', async () => {
  const node = createNode()
  node.flows.resume({ ...NO_FLOWS, dead: [ADDRESS] }, CLUSTER)
  assert.equal(await node.countSearches(), 1)
})
