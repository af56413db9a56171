/** What the data plane programs while the work on a network or service fails. */
import assert from 'node:assert/strict'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, test, type TestContext } from 'node:test'
import type { ClusterNetworkState, NetworkDefinition } from '../../../src/overlay/contract.ts'
import type { SandboxRecord } from '../../../src/overlay/plan/model.ts'
import { createBasics } from '../../kit/basics.ts'
import { importEdited } from '../../kit/edited-source.ts'
import { expectFaults } from '../../kit/expected-faults.ts'

/** Each place, with the ids that it works on. */
const POINTS = {
  bridge: ['desired.ts', /function bridgePlan\(.*\{/, 'network.id'],
  rules: ['rules-input.ts', /function rulesBridge\(.*\{/, 'network.id'],
  entries: ['entries.ts', /plan\(endpoints: Endpoints\).*\{/, 'this.facts.network.id'],
  ports: ['rules-input.ts', 'const backends = backendsOf(endpoints, serviceId)', 'service.name'],
  encryption: ['encryption.ts', 'encrypted.size === 0) return undefined', '[...encrypted][0]'],
  containment: ['containment.ts', 'if (blocked === undefined) return []', 'endpoints[0].networkId'],
} as const

const failing = new Set<string>()
Object.assign(globalThis, { failing })
importEdited(
  Object.entries(POINTS).map(([point, [file, find, id]]) => ({
    file: `src/overlay/plan/${file}`,
    find,
    put: `$&\nif (globalThis.failing.has('${point} ' + ${id})) throw new TypeError('injected error');\n`,
  })),
)
const { NetworkFaults } = await import('../../../src/overlay/network-faults.ts')
const { HostPlanner } = await import('../../../src/overlay/plan/host-plan.ts')
const { NO_LINKS, toEntryTables } = await import('../../../src/overlay/plan/links.ts')
const { PlaneState } = await import('../../../src/overlay/plane-state.ts')
const { openPlaneStore } = await import('../../../src/overlay/store.ts')

const expectation = expectFaults()
after(() => expectation[Symbol.dispose]())

function toNetwork(id: string, number: number, more: Partial<NetworkDefinition> = {}): NetworkDefinition {
  const plain = { internal: false, attachable: false, ingress: false, ipv6: false, labels: {}, options: {} }
  const subnets = [{ subnet: `10.0.${number}.0/24`, gateway: `10.0.${number}.1` }]
  return { ...plain, id, name: id, vni: number, driver: 'overlay', scope: 'swarm', subnets, createdAtMs: 0, ...more }
}

function toService(serviceId: string, publishedPort: number, name = serviceId): ClusterNetworkState['services'][0] {
  const ports = [{ protocol: 'tcp', publishedPort, targetPort: 80 } as const]
  return { serviceId, name, networkId: 'ingress', aliases: [], mode: 'dnsrr', ports }
}

function toEndpoint(serviceId: string, networkId: string, address: string): ClusterNetworkState['endpoints'][0] {
  const taskId = `${serviceId}@${address}`
  return {
    taskId,
    serviceId,
    networkId,
    address: `${address}/24`,
    nodeId: 'n2',
    name: taskId,
    aliases: [],
    serving: true,
  }
}

const CLUSTER: ClusterNetworkState = {
  sequence: 1,
  nodeId: 'n1',
  dataPathPort: 4789,
  dataPathAddress: '192.0.2.1',
  networks: [toNetwork('ingress', 1, { ingress: true }), toNetwork('secret', 2, { options: { encrypted: '' } })],
  peers: [1, 2].map((ordinal) => ({
    nodeId: `n${ordinal}`,
    ordinal,
    vtepAddress: `192.0.2.${ordinal}`,
    ingressAddress: `10.0.1.10${ordinal}/24`,
    tunnelKey: `${'A'.repeat(43)}=`,
  })),
  services: [toService('web', 80), toService('api', 81)],
  endpoints: [toEndpoint('web', 'ingress', '10.0.1.5'), toEndpoint('db', 'secret', '10.0.2.5')],
}

/** A contained container on the encrypted network. */
const SANDBOX = {
  containerId: 'c',
  taskId: 't',
  ready: true,
  ports: [],
  blocked: { blocksMetadata: true, blocksNodePorts: true },
  endpoints: [
    {
      networkId: 'secret',
      driver: 'overlay',
      hostInterface: 'veth',
      address: '10.0.2.9',
      macAddress: '02:42:0a:00:02:09',
    },
  ],
} as unknown as SandboxRecord

/** Returns a function that starts a process. All of them have the same files and the same kernel. */
function createMachine(context: TestContext) {
  const directory = mkdtempSync(join(tmpdir(), 'essaim-network-faults-'))
  context.after(() => rmSync(directory, { recursive: true }))
  context.after(() => failing.clear())
  let links = NO_LINKS
  return () => {
    const basics = createBasics()
    const settings = { owner: 'me', defaultMtu: 1500, neighbourTableSize: 1024, directRouting: false }
    const state = new PlaneState(openPlaneStore({ stateDir: directory, execRoot: directory }), settings)
    const follow = (cluster: ClusterNetworkState | undefined): void => state.setCluster(cluster)
    const faults = new NetworkFaults({ ...basics, state, follow, retry: () => undefined })
    const planner = new HostPlanner()
    state.putSandbox(SANDBOX)
    faults.resume(state.store.loadCluster())
    const program = async (desired: ClusterNetworkState, omittedIds: readonly string[] = []) => {
      faults.apply(desired, omittedIds)
      const plan = await faults.contain(async () => planner.describe(state.model(), links))
      links = plan.links
      state.store.saveCluster(state.cluster)
      faults.noteProgrammed(state.cluster)
      const entries = Object.values(toEntryTables(links.entries)).map((table: Iterable<unknown>) => new Set(table))
      return { ...plan, links: { ...links, entries } }
    }
    const listFailed = (): unknown[] => basics.faults.list().map(({ object }) => object?.id)
    return { ...basics, state, program, listFailed }
  }
}

for (const point of ['bridge', 'rules', 'entries', 'encryption', 'containment'])
  test(`after an error in its ${point} and a restart, a network keeps its links, encryption and containment`, async (context) => {
    const start = createMachine(context)
    const before = await start().program(CLUSTER)
    assert.ok(before.links.wireguard)
    failing.add(`${point} secret`)
    const { clock, program, listFailed } = start()
    assert.deepEqual(await program(CLUSTER), before)
    assert.deepEqual(listFailed(), [point === 'containment' ? 't' : 'secret'])
    failing.clear()
    await clock.advance(30_000)
    assert.deepEqual(await program(CLUSTER), before)
    assert.deepEqual(listFailed(), [])
  })

test('a network that the worker has omitted stays, also after a restart', async (context) => {
  const start = createMachine(context)
  const before = await start().program(CLUSTER)
  assert.deepEqual(await start().program({ ...CLUSTER, networks: CLUSTER.networks.slice(0, 1) }, ['secret']), before)
})

for (const point of ['rules', 'encryption', 'containment'])
  test(`nothing is programmed for a container whose ${point} could never be planned`, async (context) => {
    failing.add(`${point} secret`)
    const { program, listFailed } = createMachine(context)()
    await assert.rejects(program(CLUSTER), { code: 'network-failed' })
    failing.clear()
    await program(CLUSTER)
    assert.deepEqual(listFailed(), [])
  })

test('a change that fails is held back alone, and its service loses what others have got', async (context) => {
  const { state, program, listFailed } = createMachine(context)()
  await program(CLUSTER)
  failing.add('ports renamed')
  const endpoints = [toEndpoint('web', 'ingress', '10.0.1.6'), toEndpoint('api', 'ingress', '10.0.1.5')]
  await program({ ...CLUSTER, services: [toService('web', 82, 'renamed'), toService('api', 80)], endpoints })
  assert.deepEqual(listFailed(), ['web'])
  assert.deepEqual(state.cluster?.services, [toService('api', 80), { ...toService('web', 80), ports: [] }])
  assert.deepEqual(state.cluster.endpoints, endpoints.slice(1))
})
