/** Executes steps as kernel calls, with one small function for each kind of step. */
import { closeSync, openSync, readdirSync, readFileSync, writeFileSync, writeSync } from 'node:fs'
import { bestEffortSync } from '../../shared/base/best-effort.ts'
import { libc } from '../../shared/base/libc.ts'
import { EssaimError, messageOf, systemErrorCode } from '../../shared/base/errors.ts'
import { findBug } from '../../shared/base/faults.ts'
import { WIREGUARD_LINK } from '../model/names.ts'
import { CONNECTION, OVERLAY_MARK, planRouting } from '../model/routing.ts'
import { TABLE } from '../model/ruleset.ts'
import { openProbeSocket, probeClient } from './client-probe.ts'
import { deleteFlow, destroyTcpSocket, flowsTo, IPPROTO_TCP, IPPROTO_UDP, type Flow } from './conntrack.ts'
import { mayHaveFlows } from './contacts.ts'
import { familyOf } from './addresses.ts'
import { AF_INET } from './libc.ts'
import { forwardRules, openForward } from './host-firewall.ts'
import { HOST_NAMESPACE, type Namespaces } from './namespaces.ts'
import { enlargeNeighbourTables, trimConnectionTable } from './shared-tables.ts'
import { createTcpSocket, openBoundSocket } from './sockets.ts'
import type { Batch, BatchResponse, FailureRecord, Observation, KernelStep, KernelResult } from '../model/steps.ts'
import { redirectFlows } from './udp-flows.ts'
import { FAMILY_NUMBERS, listSenders } from './nftables/index.ts'

type StepOf<Kind extends KernelStep['do']> = Extract<KernelStep, { readonly do: Kind }>
type Executors = { readonly [Kind in KernelStep['do']]: (namespaces: Namespaces, step: StepOf<Kind>) => unknown }

const executors: Executors = {
  'namespace.create': (spaces, step) => spaces.create(step.path, step.source),
  'namespace.remove': (spaces, step) => spaces.remove(step.path),
  'link.bridge': (spaces, step) => spaces.route(step.ns).addBridge(step.name, step),
  'bridge.filter-lldp': (spaces, step) => spaces.route(step.ns).filterLldp(step.name),
  'link.vxlan': (spaces, step) => spaces.route(step.ns).addVxlan(step.name, step),
  'link.veth': (spaces, step) => {
    const peer = {
      namespaceFd: spaces.descriptor(step.peerNs),
      name: step.peerName,
      macAddress: step.peerMacAddress,
      mtu: step.mtu,
    }
    spaces.route(step.ns).addVeth(step.name, step, peer)
  },
  'link.sub': (spaces, step) =>
    spaces.route(step.ns).addSubinterface({ ...step, namespaceFd: spaces.descriptor(step.peerNs) }),
  'link.parent': (spaces, step) => spaces.route(HOST_NAMESPACE).addParent(step.name, step.alias, step.vlan),
  'link.wireguard': (spaces, step) => spaces.route(HOST_NAMESPACE).addWireguard(step.name, step.mtu),
  'wireguard.check': (spaces) => spaces.withWireguard(() => undefined),
  'wireguard.keys': (spaces, step) =>
    spaces.withWireguard((socket) => socket.setDevice(step.name, step.privateKey, step.port)),
  'wireguard.peer': (spaces, step) =>
    spaces.withWireguard((socket) => socket.setPeer(step.name, step.publicKey, step.address, step.port)),
  'wireguard.peer.delete': (spaces, step) =>
    spaces.withWireguard((socket) => socket.removePeer(step.name, step.publicKey)),
  'link.change': (spaces, step) => spaces.route(step.ns).changeLink(step.change),
  'link.move': (spaces, step) => spaces.route(step.ns).moveLink(step.name, spaces.descriptor(step.toNs), step.rename),
  'link.settle': (spaces, step) => spaces.route(step.ns).settleLink(step.name),
  'link.delete': (spaces, step) => spaces.route(step.ns).deleteLink(step.name),
  'port.flags': (spaces, step) => spaces.route(step.ns).setPortFlags(step.name, step.flags),
  'address.add': (spaces, step) => spaces.route(step.ns).addAddress(step.link, step.address, step.prefixLength, step),
  'address.delete': (spaces, step) => spaces.route(step.ns).deleteAddress(step.link, step.address, step.prefixLength),
  'route.add': (spaces, step) => spaces.route(step.ns).changeRoute('add', step.route),
  'route.delete': (spaces, step) => spaces.route(step.ns).changeRoute('delete', step.route),
  'rule.add': (spaces, step) => spaces.route(step.ns).changeRule('add', step),
  'rule.delete': (spaces, step) => spaces.route(step.ns).changeRule('delete', step),
  'routing.set': (spaces, step) => {
    const steps = planRouting(step.bridges, spaces.route(HOST_NAMESPACE).observe('routing'))
    for (const each of steps) execute(spaces, each)
    return steps.length
  },
  'neighbour.proxy': (spaces, step) => spaces.route(HOST_NAMESPACE).setNeighbourProxy(step.link, step.address),
  'neighbour.set': (spaces, step) => spaces.route(step.ns).setNeighbour(step.link, step.address, step.macAddress),
  'neighbour.delete': (spaces, step) => spaces.route(step.ns).deleteNeighbour(step.link, step.address),
  'neighbour.search': (spaces, step) =>
    spaces.route(step.ns).setNeighbourSearch(step.link, step.probes, step.intervalMs),
  'forward.bridge': (spaces, step) => spaces.route(step.ns).setBridgeForward(step.link, step.macAddress),
  'forward.bridge.delete': (spaces, step) => spaces.route(step.ns).deleteBridgeForward(step.link, step.macAddress),
  'forward.tunnel': (spaces, step) =>
    spaces.route(step.ns).setTunnelForward(step.link, step.macAddress, step.vtep, step.via),
  'forward.tunnel.delete': (spaces, step) =>
    spaces.route(step.ns).deleteTunnelForward(step.link, step.macAddress, step.vtep, step.via),
  'forwarding.ipv6': () => forwardIpv6(),
  sysctl: (spaces, step) => spaces.within(step.ns, () => writeSysctl(step)),
  nft: (spaces, step) => spaces.changeRules(step.ns, step.changes, step.whole === true, step.owned === true),
  'nft.describe': (spaces, step) => spaces.describeRules(step.ns, step.family, step.table),
  'nft.senders': (spaces, { set }) =>
    [FAMILY_NUMBERS.ip, FAMILY_NUMBERS.ip6].flatMap((family) =>
      listSenders(spaces.netfilter(HOST_NAMESPACE), family, TABLE, set),
    ),
  'firewall.open': (spaces, step) =>
    openForward(
      spaces.tablesThatDropForwarded(HOST_NAMESPACE).filter((name) => name !== `ip ${TABLE}`),
      forwardRules(step.bridges, spaces.route(HOST_NAMESPACE).observe('brief').links, step.filtersPorts),
    ),
  'socket.open': (spaces, step) =>
    spaces.within(step.ns, () => openBoundSocket(step.protocol, step.address, step.port)),
  'socket.create': (spaces, step) => spaces.within(step.ns, () => createTcpSocket(step.address)),
  'socket.close': (_, step) => closeDescriptor(step.fd),
  'holder.open': (spaces) => spaces.held.open(),
  'holder.adopt': (spaces, step) => spaces.held.adopt(step.holder),
  'holder.put': (spaces, step) => spaces.held.put(step),
  'holder.drop': (spaces, step) => spaces.held.drop(step.name),
  'holder.close': (spaces) => spaces.held.close(),
  'flows.check': (spaces, step) => mayHaveFlows(spaces.netfilter(step.ns), step.flows),
  'flows.reset': (spaces, step) => resetFlows(spaces, step),
  'flows.redirect': (spaces, step) => redirectFlows(spaces.netfilter(HOST_NAMESPACE), step.ports),
  'flows.trim': (spaces, step) => trimConnectionTable(spaces.netfilter(HOST_NAMESPACE), step.size, step.owners),
  'neighbours.enlarge': (_, step) => enlargeNeighbourTables(step.entries),
  observe: (spaces, step) => observe(spaces, step),
  'link.find': (spaces, step) => spaces.route(HOST_NAMESPACE).findLinks(step.address),
  'nft.check': (spaces, step) => spaces.checkRules(step.ns),
  'nft.generation': (spaces, step) => spaces.rulesGeneration(step.ns),
  'nft.settle': (spaces, step) => spaces.settleRules(step.ns, step.generation),
  'nft.expect': (spaces, step) => spaces.expectRules(step.ruleset),
  close: (spaces) => spaces.close(),
}

function observe(spaces: Namespaces, step: StepOf<'observe'>): Observation {
  const observation = spaces.route(step.ns).observe(step.depth)
  const link =
    step.depth === 'host'
      ? observation.links.find((each) => each.kind === 'wireguard' && each.name === WIREGUARD_LINK)
      : undefined
  return link === undefined
    ? observation
    : { ...observation, wireguard: spaces.withWireguard((socket) => socket.observe(link.name)) }
}

/**
 * Closes a descriptor that libc has opened. In a worker thread, `closeSync` expects only descriptors that `fs` has
 * opened.
 */
function closeDescriptor(fd: number): undefined {
  libc.close(fd)
  return undefined
}

/** The kernel lacks the setting, its interface is gone, or essaimd runs in a container that may not change it. */
const SYSCTL_UNAVAILABLE = ['ENOENT', 'ENODEV', 'EROFS', 'EACCES', 'EPERM']

/**
 * Writes a sysctl unless it already has this value. Opens the file only once: /proc/sys/net shows the namespace of the
 * opening thread, and looking up a path there is slow when there are many namespaces.
 */
function writeSysctl(step: StepOf<'sysctl'>): void {
  // The plane's own keys are paths already, and an interface name may contain a dot. Users' keys start with `net.`.
  const path = `/proc/sys/${step.key.startsWith('net/') ? step.key : step.key.replaceAll('.', '/')}`
  try {
    const fd = openSync(path, 'r+')
    try {
      if (readFileSync(fd, 'utf8').trim() !== step.value) writeSync(fd, step.value, 0)
    } finally {
      closeSync(fd)
    }
  } catch (thrown) {
    const name = systemErrorCode(thrown) ?? ''
    if (step.optional === true && SYSCTL_UNAVAILABLE.includes(name)) return
    throw new EssaimError({
      class: name === 'ENOENT' ? 'not-found' : 'internal',
      code: 'sysctl-refused',
      message: `sysctl ${step.key}=${step.value}: ${messageOf(thrown)}`,
      facts: { errno: name, key: step.key },
      cause: thrown,
    })
  }
}

const IPV6_SETTINGS = '/proc/sys/net/ipv6/conf'

/**
 * Enables IPv6 forwarding. A forwarding host ignores router advertisements unless `accept_ra` is 2, and would lose its
 * default route.
 */
function forwardIpv6(): void {
  if (readFileSync(`${IPV6_SETTINGS}/all/forwarding`, 'utf8').trim() === '1') return
  for (const name of readdirSync(IPV6_SETTINGS)) {
    const path = `${IPV6_SETTINGS}/${name}/accept_ra`
    if (name !== 'all' && readFileSync(path, 'utf8').trim() === '1') writeFileSync(path, '2')
  }
  writeFileSync(`${IPV6_SETTINGS}/all/forwarding`, '1')
}

/**
 * Maximum number of clients to probe in one batch, so that the thread is not blocked for long. Other clients get the
 * reset for their next packet.
 */
const MAX_PROBES = 10_000

function resetFlows(spaces: Namespaces, step: StepOf<'flows.reset'>): void {
  const netfilter = spaces.netfilter(step.ns)
  const dead = new Set(step.flows.dead)
  const silent = new Set(step.flows.silent)
  const remote: Flow[] = []
  for (const flow of flowsTo(netfilter, new Set([...dead, ...silent, ...step.flows.moved]))) {
    // The host may also be connected to a machine that has the same address.
    if (step.ns === HOST_NAMESPACE && (flow.mark & CONNECTION.toOverlay) === 0) continue
    const target = flow.reply.source
    if (flow.original.protocol === IPPROTO_UDP || (!flow.hasReply && silent.has(target))) deleteFlow(netfilter, flow)
    if (flow.original.protocol !== IPPROTO_TCP || !dead.has(target)) continue
    // Clients on other hosts come through the mesh, which only supports IPv4.
    if (!destroyTcpSocket(spaces.diagnostics(step.ns), flow.original) && familyOf(flow.original.source) === AF_INET)
      remote.push(flow)
  }
  const mark = step.probeMark
  if (mark === undefined) return
  const markOf = (flow: Flow): number => ((flow.mark & CONNECTION.fromOverlay) === 0 ? mark : mark | OVERLAY_MARK)
  for (const [each, flows] of Map.groupBy(remote, markOf)) spaces.within(step.ns, () => probeClients(each, flows))
}

function probeClients(mark: number, flows: readonly Flow[]): void {
  const fd = openProbeSocket(mark)
  try {
    for (const flow of flows.slice(0, MAX_PROBES)) probeClient(fd, flow.original)
  } finally {
    libc.close(fd)
  }
}

function execute(namespaces: Namespaces, step: KernelStep): KernelResult {
  const run = executors[step.do] as (namespaces: Namespaces, step: KernelStep) => unknown
  try {
    // steps.ts documents the result of each step. Most steps have none.
    return run(namespaces, step) as KernelResult
  } catch (thrown) {
    const name = thrown instanceof EssaimError ? thrown.facts.errno : systemErrorCode(thrown)
    if (typeof name === 'string' && step.tolerate?.includes(name) === true) return undefined
    throw thrown
  }
}

function toFailure(thrown: unknown, group: number, index: number): FailureRecord {
  if (thrown instanceof EssaimError) {
    return {
      class: thrown.class,
      code: thrown.code,
      message: thrown.message,
      facts: thrown.facts,
      hint: thrown.hint,
      group,
      index,
    }
  }
  const errno = systemErrorCode(thrown)
  return {
    class: errno === 'ENOENT' ? 'not-found' : 'internal',
    code: 'kernel-thread',
    message: messageOf(thrown),
    facts: errno === undefined ? {} : { errno },
    hint: undefined,
    bug: findBug(thrown),
    group,
    index,
  }
}

/** Runs each group of a batch until its end or its first failure. */
export function runBatch(namespaces: Namespaces, batch: Batch): BatchResponse {
  const results: KernelResult[] = []
  const failures: FailureRecord[] = []
  namespaces.startBatch()
  for (const [group, steps] of batch.groups.entries()) {
    const done: KernelResult[] = []
    try {
      for (const step of steps) done.push(execute(namespaces, step))
    } catch (thrown) {
      failures.push(toFailure(thrown, group, done.length))
      for (const [index, result] of done.entries()) {
        // The caller does not receive these descriptors, so close them.
        if (steps[index]?.do === 'socket.open' && typeof result === 'object' && 'fd' in result)
          closeDescriptor(result.fd)
      }
      done.splice(0, done.length, ...steps.map(() => undefined))
    }
    results.push(...done)
  }
  if (failures.length > 0) for (const step of batch.undo) attempt(namespaces, step)
  return { id: batch.id, results, failures }
}

function attempt(namespaces: Namespaces, step: KernelStep): void {
  // Either there was nothing to undo, or the next audit repairs the rest.
  bestEffortSync('undo a change of the network', () => execute(namespaces, step))
}
