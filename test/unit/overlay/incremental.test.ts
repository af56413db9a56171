/**
 * The plane plans only what has changed. After each of many random changes, the sum of its steps must be what a node
 * without any memory plans for the same state, as the audit does when it repairs.
 */
import assert from 'node:assert/strict'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import * as fc from 'fast-check'
import { encodeCluster } from '../../../src/overlay/cluster-json.ts'
import { ContainerProgrammer } from '../../../src/overlay/container-programmer.ts'
import type { ClusterNetworkState, NetworkDefinition } from '../../../src/overlay/contract.ts'
import { NameTable } from '../../../src/overlay/dns/names.ts'
import { macOfAddress } from '../../../src/overlay/model/names.ts'
import type { RuleCommand } from '../../../src/overlay/model/ruleset.ts'
import type { KernelStep } from '../../../src/overlay/model/steps.ts'
import { ContainerTablePlanner } from '../../../src/overlay/plan/container-tables.ts'
import { desiredLinks } from '../../../src/overlay/plan/desired.ts'
import { findPossibleClients } from '../../../src/overlay/plan/flows.ts'
import { HostPlanner, planBridgeTable, planIpTables } from '../../../src/overlay/plan/host-plan.ts'
import { NO_LINKS, planLinks } from '../../../src/overlay/plan/links.ts'
import type { EndpointRecord, Model, SandboxRecord } from '../../../src/overlay/plan/model.ts'
import { shareUnchanged } from '../../../src/overlay/plan/cluster-groups.ts'
import { isSameData } from '../../../src/overlay/plan/same-data.ts'
import { PlaneState } from '../../../src/overlay/plane-state.ts'
import { openPlaneStore } from '../../../src/overlay/store.ts'

const INGRESS = 0
const WITH_IPV6 = 2
const NETWORKS = [INGRESS, 1, WITH_IPV6]
const TASKS = [0, 1, 2, 3, 4]
/** The last byte of each task's addresses. They lie in three blocks, and the last task claims those of the first. */
const HOSTS = [10, 11, 40, 70, 10]
const addressOf = (task: number, net: number): string => `10.0.${net}.${HOSTS[task]}`
const SERVICES = [0, 1]
const CONTAINERS = [0, 1, 2]

/** A state is the set of the facts that hold. A change adds or removes some. */
type Facts = ReadonlySet<string>

const FACTS = [
  ...NETWORKS.flatMap((net) => [
    ...TASKS.flatMap((task) => [`task ${task} on ${net}`, `task ${task} serves ${net}`]),
    ...SERVICES.map((service) => `service ${service} on ${net}`),
    ...CONTAINERS.map((container) => `container ${container} on ${net}`),
  ]),
  ...TASKS.flatMap((task) => [`task ${task} moved`, `task ${task} confined`]),
  ...CONTAINERS.flatMap((container) => [`container ${container} resolves`, `container ${container} routes`]),
  ...['third node', 'other VTEPs', 'alias', 'slots', 'jumbo frames', 'port held', 'new session'],
]

function toNetwork(net: number): NetworkDefinition {
  const ipv6 = net === WITH_IPV6
  const subnets6 = ipv6 ? [{ subnet: 'fd00::/64', gateway: 'fd00::1' }] : []
  const subnets = [{ subnet: `10.0.${net}.0/24`, gateway: `10.0.${net}.1` }, ...subnets6]
  const plain = { internal: false, attachable: false, labels: {}, options: {}, createdAtMs: 0 }
  const names = { id: `net${net}`, name: `net${net}`, vni: 4_100 + net }
  return { ...plain, ...names, driver: 'overlay', scope: 'swarm', subnets, ingress: net === INGRESS, ipv6 }
}

const toServices = (facts: Facts, net: number): ClusterNetworkState['services'] =>
  SERVICES.filter((service) => facts.has(`service ${service} on ${net}`)).map((service) => ({
    serviceId: `s${service}`,
    networkId: `net${net}`,
    name: `s${service}`,
    aliases: facts.has('alias') ? ['alias'] : [],
    mode: 'vip',
    virtualAddress: `10.0.${net}.20${service}`,
    slotAddresses: facts.has('slots')
      ? [{ address: addressOf(service, net), isName: service === 0, leadsToService: service === 1 }]
      : [],
    ports: net === INGRESS ? [{ protocol: 'tcp', publishedPort: 80 + service, targetPort: 80 }] : [],
  }))

const toEndpoints = (facts: Facts, net: number): ClusterNetworkState['endpoints'] =>
  TASKS.filter((task) => facts.has(`task ${task} on ${net}`)).map((task) => ({
    taskId: `t${task}`,
    networkId: `net${net}`,
    serviceId: `s${task % SERVICES.length}`,
    nodeId: facts.has(`task ${task} moved`) ? 'n3' : `n${task === 0 ? 1 : 2}`,
    address: `${addressOf(task, net)}/24`,
    otherSubnets: net === INGRESS ? ['10.0.1.0/24'] : [],
    name: `t${task}`,
    aliases: [],
    serving: facts.has(`task ${task} serves ${net}`),
    ...(facts.has(`task ${task} confined`) && { confined: true, stack: `stack${task}` }),
  }))

const toCluster = (facts: Facts): ClusterNetworkState => ({
  sequence: 1,
  nodeId: 'n1',
  dataPathPort: 4789,
  dataPathAddress: '192.0.2.1',
  networks: NETWORKS.map(toNetwork),
  peers: (facts.has('third node') ? [1, 2, 3] : [1, 2]).map((ordinal) => ({
    nodeId: `n${ordinal}`,
    ordinal,
    vtepAddress: `192.0.${facts.has('other VTEPs') ? 3 : 2}.${ordinal}`,
    ingressAddress: `10.0.0.10${ordinal}/24`,
  })),
  services: NETWORKS.flatMap((net) => toServices(facts, net)),
  endpoints: NETWORKS.flatMap((net) => toEndpoints(facts, net)),
})

const toInterface = (container: number, net: number): EndpointRecord => ({
  ...{ aliases: [], dnsNames: [], driverOptions: {}, gatewayPriority: 0, internal: false, prefixLength: 24 },
  driver: 'overlay',
  networkId: `net${net}`,
  networkName: `net${net}`,
  endpointId: `${container}-${net}`,
  interfaceName: `eth${net}`,
  hostInterface: `veth${container}-${net}`,
  address: addressOf(container, net),
  macAddress: macOfAddress(addressOf(container, net)),
  gateway: net === INGRESS ? '' : `10.0.${net}.1`,
  ingress: net === INGRESS,
})

const toSandbox = (facts: Facts, id: number): SandboxRecord => ({
  version: 1,
  containerId: `c${id}`,
  containerName: `c${id}`,
  hostname: 'host',
  taskId: `t${id}`,
  netnsPath: `/ns/c${id}`,
  dns: { nameservers: [], search: [], options: [] },
  endpoints: NETWORKS.filter((net) => facts.has(`container ${id} on ${net}`)).map((net) => toInterface(id, net)),
  ports: [],
  routes: facts.has(`container ${id} routes`),
  resolver: facts.has(`container ${id} resolves`) ? { udpPort: 4_000 + id, tcpPort: 5_000 + id } : undefined,
  ready: true,
})

/** Plans the host's entries and the containers' tables, and keeps the result of all steps as paths with values. */
class Node {
  readonly objects = new Map<string, unknown>()
  #links = NO_LINKS
  readonly #containers = new ContainerProgrammer({
    runGroups: (groups) => {
      for (const step of groups.flat()) this.#run(step)
      return Promise.resolve([])
    },
  })

  async program(model: Model, links = desiredLinks(model)): Promise<void> {
    const { removals, entries, retractions } = planLinks(this.#links, links)
    this.#links = links
    for (const step of [...removals, ...entries, ...retractions]) this.#run(step)
    await this.#containers.programAll(model)
  }

  #remove(path: string): void {
    for (const key of this.objects.keys()) if (key === path || key.startsWith(`${path} `)) this.objects.delete(key)
  }

  #run(step: KernelStep): void {
    if (step.do === 'link.delete') this.#remove(step.name)
    if (step.do === 'neighbour.set') this.objects.set(`${step.link} ${step.address}`, step.macAddress)
    if (step.do === 'neighbour.delete') this.#remove(`${step.link} ${step.address}`)
    if (step.do === 'forward.bridge') this.objects.set(`${step.link} ${step.macAddress}`, '')
    if (step.do === 'forward.bridge.delete') this.#remove(`${step.link} ${step.macAddress}`)
    if (step.do === 'forward.tunnel') this.objects.set(`${step.link} ${step.vtep} ${step.macAddress}`, '')
    if (step.do === 'forward.tunnel.delete') this.#remove(`${step.link} ${step.vtep} ${step.macAddress}`)
    if (step.do !== 'nft') return
    for (const { family, commands } of step.changes)
      for (const command of commands) this.#change(`${step.ns} ${family}`, command)
  }

  #change(table: string, command: RuleCommand): void {
    const path = [table, 'set' in command && command.set, 'chain' in command && command.chain].filter(Boolean).join(' ')
    if (['remove', 'delete set', 'delete chain'].includes(command.do)) this.#remove(path)
    if (command.do === 'add set') this.objects.set(path, command.declaration)
    if (command.do === 'add chain') this.objects.set(path, command.hook)
    if (command.do === 'flush chain') this.#remove(`${path} rule`)
    if (command.do === 'add rules') command.rules.forEach((rule, at) => this.objects.set(`${path} rule ${rule}`, at))
    if (command.do === 'add elements') for (const [key, to] of command.elements) this.objects.set(`${path} ${key}`, to)
    if (command.do === 'delete elements') for (const [key] of command.elements) this.#remove(`${path} ${key}`)
    if (command.do !== 'fill') return
    for (const [set, { kind, declaration, elements }] of command.ruleset.sets) {
      this.#change(table, { do: 'add set', set, kind, declaration })
      this.#change(table, { do: 'add elements', set, declaration, elements: [...elements] })
    }
    for (const [chain, object] of command.ruleset.chains) {
      this.#change(table, { do: 'add chain', chain, ...object })
      this.#change(table, { do: 'add rules', chain, ...object })
    }
  }
}

function askAll(names: NameTable, { sandboxes }: Model): unknown {
  const asked = ['alias', 'host', 's0', 's1', 'tasks.s0', 't0', 't3', 'c0', 'c1']
  return sandboxes.map((sandbox) => ({
    responses: asked.map((name) => [names.lookup(sandbox, name), names.isPrivate(name)]),
    pointers: TASKS.map((task) => names.pointer(sandbox, addressOf(task, 1))),
  }))
}

function createState(): PlaneState {
  const directory = mkdtempSync(join(tmpdir(), 'essaim-incremental-'))
  const stored = openPlaneStore({ stateDir: directory, execRoot: directory })
  const keys = stored.tunnelKeys()
  const store = { ...stored, tunnelKeys: () => keys, saveSandbox: () => undefined }
  const state = new PlaneState(store, { owner: 'me', defaultMtu: 1500, neighbourTableSize: 1024, directRouting: false })
  rmSync(directory, { recursive: true })
  return state
}

/** As in a worker, an unchanged endpoint remains the same object, except in a new session. */
function toNextCluster(before: ClusterNetworkState | undefined, facts: Facts): ClusterNetworkState {
  const cluster = toCluster(facts)
  const known = facts.has('new session') ? [] : (before?.endpoints ?? [])
  const endpoints = cluster.endpoints.map((endpoint) => known.find((old) => isSameData(old, endpoint)) ?? endpoint)
  return { ...cluster, endpoints }
}

function advance(state: PlaneState, facts: Facts): Model {
  const next = shareUnchanged(state.cluster, toNextCluster(state.cluster, facts))
  // Another MTU replaces the tunnels, which lose their entries.
  state.pathMtu = facts.has('jumbo frames') ? 9000 : 1500
  state.heldMeshPorts[facts.has('port held') ? 'add' : 'delete']({ protocol: 'tcp', publishedPort: 80 })
  state.noteEndedEndpoints(state.cluster, next, 0)
  state.setCluster(next)
  for (const id of CONTAINERS) state.putSandbox(toSandbox(facts, id))
  return state.model()
}

/** Derives from the facts alone where each address must lead: to the last other node that claims it, or else here. */
function checkDestinations({ objects }: Node, facts: Facts): void {
  const others = toCluster(facts).peers.slice(1)
  const paths = [...objects.keys()].filter((path) => !path.startsWith('/ns/'))
  for (const net of NETWORKS) {
    const containers = CONTAINERS.filter((container) => facts.has(`container ${container} on ${net}`))
    if (containers.length === 0 && net !== INGRESS) continue
    const tunnel = `vx${toNetwork(net).vni}`
    for (const address of TASKS.map((task) => addressOf(task, net))) {
      const claims = toEndpoints(facts, net).filter((endpoint) => endpoint.address === `${address}/24`)
      const peer = claims.flatMap(({ nodeId }) => others.filter((other) => other.nodeId === nodeId)).at(-1)
      const ports = containers.map((id) => toInterface(id, net)).filter((each) => each.address === address)
      const expected = peer ? [tunnel, `${tunnel} ${peer.vtepAddress}`] : ports.map((each) => each.hostInterface)
      const suffix = ` ${macOfAddress(address)}`
      const found = paths.filter((path) => path.endsWith(suffix)).map((path) => path.replace(suffix, ''))
      assert.deepEqual(found.sort(), expected, address)
    }
  }
}

/** The file may order the endpoints differently, except those with the same address. */
function checkStored(cluster: ClusterNetworkState, expected: ClusterNetworkState): void {
  const stored = JSON.parse(Buffer.concat(encodeCluster(cluster)).toString()) as ClusterNetworkState
  const byAddress = (state: ClusterNetworkState) => ({
    ...state,
    endpoints: Object.groupBy(state.endpoints, ({ address }) => address),
  })
  assert.deepEqual(byAddress(stored), byAddress(expected))
}

async function checkHistory(first: readonly string[], changes: readonly (readonly string[])[]): Promise<void> {
  const state = createState()
  const node = new Node()
  const planner = new HostPlanner()
  let facts = new Set<string>()
  let everLive = new Set<string>()
  for (const change of [first, ...changes]) {
    facts = facts.symmetricDifference(new Set(change))
    const model = advance(state, facts)
    // No cache knows the objects of this copy.
    const copy = { ...model, cluster: toCluster(facts) }
    const fresh = new Node()
    const { links, ...tables } = planner.describe(model)
    await node.program(model, links)
    await fresh.program(copy)
    assert.deepEqual(node.objects, fresh.objects)
    assert.deepEqual(tables, { bridge: planBridgeTable(copy), ...planIpTables(copy) })
    checkDestinations(node, facts)
    checkStored(model.cluster!, copy.cluster)
    assert.deepEqual(askAll(state.names(), model), askAll(new NameTable(copy), copy))
    const live = new Set(copy.cluster.endpoints.map(({ address }) => address.replace('/24', '')))
    everLive = everLive.union(live)
    assert.deepEqual(new Set([...model.dead.values()].flat()), everLive.difference(live))
  }
}

test('after any changes, the entries, tables and names of a node are those that a full plan gives', async () => {
  const change = fc.uniqueArray(fc.constantFrom(...FACTS), { minLength: 1, maxLength: 3 })
  const changes = fc.array(change, { maxLength: 25, size: 'max' })
  await fc.assert(fc.property(fc.subarray(FACTS), changes, checkHistory), { numRuns: 25 })
})

const allExcept = (...facts: readonly string[]): Facts => new Set(FACTS).difference(new Set(facts))

test('a new task plans only the entries of its block, and no table of the host', () => {
  const state = createState()
  const planner = new HostPlanner()
  const before = planner.describe(advance(state, allExcept('task 3 on 1')))
  const after = planner.describe(advance(state, allExcept()))
  const planned = [...after.links.entries.difference(before.links.entries)].flatMap((part) => part.tunnelForwards)
  assert.deepEqual(
    planned.map(({ macAddress }) => macAddress),
    [macOfAddress(addressOf(3, 1))],
  )
  for (const table of ['host', 'host6', 'bridge'] as const) assert.equal(after[table], before[table])
})

test('a change of a backend is planned once for all containers on the same networks', () => {
  const state = createState()
  const planner = new ContainerTablePlanner()
  const describe = (model: Model) => model.sandboxes.map((sandbox) => planner.describe(model, sandbox))
  const before = describe(advance(state, allExcept('slots')))
  const after = describe(advance(state, allExcept('slots', 'task 3 serves 1')))
  const changes = after.flatMap((tables, at) => planner.plan(before[at]!, tables))
  assert.equal(changes.length, CONTAINERS.length)
  assert.equal(new Set(changes).size, 1)
})

test('flows to a removed backend are searched only in the containers on its network', () => {
  const model = advance(createState(), new Set(['container 0 on 1', 'container 1 on 2']))
  const find = (within: Model, address: string) =>
    findPossibleClients(within, [address]).map((each) => each.containerId)
  assert.deepEqual(find(model, '10.0.1.13'), ['c0'])
  assert.deepEqual(find(model, 'fd00::d'), ['c1'])
  assert.deepEqual(find({ ...model, cluster: undefined }, '10.0.1.13'), ['c0', 'c1'])
})
