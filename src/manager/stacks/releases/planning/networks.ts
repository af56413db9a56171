/** Compares the networks that a release asks for with those that exist. Networks cannot be changed. */
import ipaddr from 'ipaddr.js'
import type { Network, NetworkSpec } from '../../../../../proto/gen/objects.ts'
import type { DesiredStack } from '../../../../../proto/gen/releases.ts'
import { nameOf } from '../../../../shared/service-spec/lookups.ts'
import { failedPrecondition, hasCode, notFound } from '../../../../shared/base/errors.ts'
import { newClusterObjectId } from '../../../../shared/base/ids.ts'
import { addNetwork, withEncryption } from '../../../control/networks.ts'
import { find } from '../../../control/references.ts'
import { listOwned } from '../../../facts/stack-index.ts'
import type { Draft } from './draft.ts'
import { stackOfSpec } from '../model/records.ts'
import { actorOf } from '../model/writes.ts'

type Labels = Readonly<Record<string, string>>

/**
 * Creates the missing networks on the draft, and checks that the existing networks match the request.
 * @throws not-found `network`; failed-precondition `network-changed`; the errors of `addNetwork`
 */
export function planNetworks(draft: Draft, desired: DesiredStack): void {
  const { view, stack, random } = draft.writer
  for (const name of desired.externalNetworks) requireExternal(draft, name)
  for (const spec of desired.networks) {
    const Name = nameOf({ spec })
    const found = view.byName('network', Name).find((each) => stackOfSpec(each.spec) === stack)
    if (found !== undefined) {
      checkSettings(withEncryption(view, spec), found)
      continue
    }
    const id = newClusterObjectId(random)
    draft.prepare(`network ${Name}`, (actor) => addNetwork(actor.view, id, actor.claimObject(spec)))
    draft.created.push({ kind: 'network', id })
    draft.changes.push({ Action: 'create', Kind: 'network', Name })
  }
}

/**
 * Prunes or reports the stack's networks that are not in the request. Call this after the new services are written to
 * the draft.
 */
export function planUnusedNetworks(draft: Draft, desired: DesiredStack): void {
  const { view, stack } = draft.writer
  const names = [...desired.externalNetworks, ...desired.networks.map((spec) => nameOf({ spec }))]
  for (const network of listOwned(view, 'network', stack)) {
    const Name = nameOf(network)
    if (stackOfSpec(network.spec) !== stack || names.includes(Name)) continue
    const isNeeded = [...view.servicesUsing('network', network.id)].length > 0
    if (!desired.prune || isNeeded) draft.reportLeftover({ type: 'network', id: network.id, name: Name, isNeeded })
    else {
      draft.obsolete.push({ kind: 'network', id: network.id })
      draft.changes.push({ Action: 'remove', Kind: 'network', Name })
    }
  }
}

function requireExternal({ writer }: Draft, name: string): void {
  // A deployer gets a better error when the service is authorised: that error names the missing grant.
  if (writer.deployerId !== '' || name === 'none') return
  try {
    find(actorOf(writer).view, 'network', name)
  } catch (error) {
    if (!hasCode(error, 'network-not-found')) throw error
    throw notFound(
      'network',
      `network "${name}" is declared as external, but could not be found. You need to create a swarm-scoped network before the stack is deployed: "docker network create --driver overlay --attachable ${name}"`,
    )
  }
}

function checkSettings(desired: NetworkSpec, found: Network): void {
  const name = nameOf(found)
  const settings = [...listDifferences(desired, found), ...listIpamDifferences(desired, found)]
  if (settings.length === 0) return
  throw failedPrecondition(
    'network-changed',
    `network ${name} cannot be changed: ${settings.join('; ')}. Nothing was deployed. ` +
      'Give the network a new `name:` in the file: the services then move to a new network',
  )
}

function difference(key: string, desired: unknown, found: unknown): readonly string[] {
  const [inFile, inCluster] = [desired, found].map((value) => (value === undefined ? 'not set' : JSON.stringify(value)))
  return inFile === inCluster ? [] : [`${key} is ${inFile} in the file, but ${inCluster} in the cluster`]
}

function mapDifferences(key: string, desired: Labels, found: Labels): readonly string[] {
  return Object.keys({ ...desired, ...found }).flatMap((name) =>
    difference(`${key}.${name}`, desired[name], found[name]),
  )
}

function listDifferences(desired: NetworkSpec, { spec: found }: Network): readonly string[] {
  const driverOf = (spec: NetworkSpec | undefined): string => (spec?.driver?.name || 'overlay').replace(/:latest$/, '')
  return [
    ...difference('driver', driverOf(desired), driverOf(found)),
    ...difference('internal', desired.internal, found?.internal),
    ...difference('attachable', desired.attachable, found?.attachable),
    ...difference('enable_ipv6', desired.ipv6, found?.ipv6),
    ...mapDifferences('driver_opts', desired.driver?.options ?? {}, found?.driver?.options ?? {}),
  ]
}

/** Compares only the IPAM settings that the file sets, because the cluster chooses the rest. */
function listIpamDifferences({ ipam: desired }: NetworkSpec, { ipam, spec }: Network): readonly string[] {
  const configs = (ipam ?? spec?.ipam)?.configs ?? []
  const driver = desired?.driver?.name ?? 'default'
  return [
    ...(driver === 'default' ? [] : difference('ipam.driver', driver, spec?.ipam?.driver?.name || 'default')),
    ...(desired?.configs ?? []).flatMap(({ subnet, range, gateway }) => {
      const same = configs.find((each) => subnet === '' || isSameSubnet(each.subnet, subnet))
      if (same === undefined) return difference('ipam.config.subnet', subnet || undefined, configs[0]?.subnet)
      return [
        ...(range === '' ? [] : difference('ipam.config.ip_range', range, same.range || undefined)),
        ...(gateway === '' ? [] : difference('ipam.config.gateway', gateway, same.gateway || undefined)),
      ]
    }),
  ]
}

/** Compares subnets by value, because the cluster stores them without host bits and in the shortest IPv6 form. */
function isSameSubnet(stored: string, written: string): boolean {
  if (!ipaddr.isValidCIDR(stored) || !ipaddr.isValidCIDR(written)) return false
  const [base, length] = ipaddr.parseCIDR(stored)
  const [address, desiredLength] = ipaddr.parseCIDR(written)
  return base.kind() === address.kind() && length === desiredLength && address.match(base, length)
}
