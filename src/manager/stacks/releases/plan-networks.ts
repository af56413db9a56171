/** Compares the networks that a release asks for with those that exist. Networks cannot be changed. */
import ipaddr from 'ipaddr.js'
import type { Network, NetworkSpec } from '../../../../proto/gen/objects.ts'
import type { WantedStack } from '../../../../proto/gen/releases.ts'
import { nameOf } from '../../../shared/access/index.ts'
import { failedPrecondition, hasCode, notFound } from '../../../shared/base/errors.ts'
import { newClusterObjectId } from '../../../shared/base/ids.ts'
import { OWNER_LABEL } from '../../../shared/base/stack-labels.ts'
import { addNetwork, withEncryption } from '../../control/networks.ts'
import { find } from '../../control/references.ts'
import { listOwned } from '../../stack-index.ts'
import type { Draft } from './draft.ts'
import { stackOfSpec } from './records.ts'
import { actorOf } from './writes.ts'

type Labels = Readonly<Record<string, string>>

/** @throws not-found `network`, failed-precondition `network-changed`, and the errors of creating a network */
export function planNetworks(draft: Draft, wanted: WantedStack): void {
  const { view, stack, random } = draft.writer
  for (const name of wanted.externalNetworks) requireExternal(draft, name)
  for (const spec of wanted.networks) {
    const Name = nameOf({ spec })
    const found = view.byName('network', Name).find((each) => stackOfSpec(each.spec) === stack)
    if (found !== undefined) {
      checkSettings(draft, withEncryption(view, spec), found)
      continue
    }
    const id = newClusterObjectId(random)
    draft.prepare(`network ${Name}`, (actor) => addNetwork(actor.view, id, actor.claimObject(spec)))
    draft.created.push({ kind: 'network', id })
    draft.changes.push({ Action: 'create', Kind: 'network', Name })
  }
}

/** Call this when the draft has the new services. */
export function planUnusedNetworks(draft: Draft, wanted: WantedStack): void {
  const { view, stack } = draft.writer
  const names = [...wanted.externalNetworks, ...wanted.networks.map((spec) => nameOf({ spec }))]
  for (const network of listOwned(view, 'network', stack)) {
    const Name = nameOf(network)
    if (stackOfSpec(network.spec) !== stack || names.includes(Name)) continue
    const isUsed = [...view.servicesUsing('network', network.id)].length > 0
    if (!wanted.prune) draft.reportLeftover('network', Name)
    else if (isUsed) draft.warnings.push(`network ${Name} stays, because a service uses it`)
    else {
      draft.obsolete.push({ kind: 'network', id: network.id })
      draft.changes.push({ Action: 'remove', Kind: 'network', Name })
    }
  }
}

function requireExternal({ writer }: Draft, name: string): void {
  // The check of each service names the grant that a deployer lacks.
  if (writer.deployerId !== '' || name === 'none') return
  try {
    find(actorOf(writer).view, 'network', name)
  } catch (error) {
    if (!hasCode(error, 'network-not-found')) throw error
    throw notFound(
      'network',
      `network "${name}" is declared as external, but could not be found. You need to create a swarm-scoped network before the stack is deployed`,
    )
  }
}

function checkSettings(draft: Draft, wanted: NetworkSpec, found: Network): void {
  const name = nameOf(found)
  const { [OWNER_LABEL]: _, ...foundLabels } = found.spec?.annotations?.labels ?? {}
  const labels = mapDifferences('labels', wanted.annotations?.labels ?? {}, foundLabels)
  if (labels.length > 0) draft.warnings.push(`network ${name} keeps its labels: ${labels.join('; ')}`)
  const settings = [...listDifferences(wanted, found), ...listIpamDifferences(wanted, found)]
  if (settings.length === 0) return
  throw failedPrecondition(
    'network-changed',
    `network ${name} cannot be changed: ${settings.join('; ')}. Nothing was deployed. ` +
      'Give the network a new `name:` in the file: the services then move to a new network',
  )
}

function difference(key: string, wanted: unknown, found: unknown): readonly string[] {
  const [inFile, inCluster] = [wanted, found].map((value) => (value === undefined ? 'not set' : JSON.stringify(value)))
  return inFile === inCluster ? [] : [`${key} is ${inFile} in the file, but ${inCluster} in the cluster`]
}

function mapDifferences(key: string, wanted: Labels, found: Labels): readonly string[] {
  return Object.keys({ ...wanted, ...found }).flatMap((name) => difference(`${key}.${name}`, wanted[name], found[name]))
}

function listDifferences(wanted: NetworkSpec, { spec: found }: Network): readonly string[] {
  const driverOf = (spec: NetworkSpec | undefined): string => (spec?.driver?.name || 'overlay').replace(/:latest$/, '')
  return [
    ...difference('driver', driverOf(wanted), driverOf(found)),
    ...difference('internal', wanted.internal, found?.internal),
    ...difference('attachable', wanted.attachable, found?.attachable),
    ...difference('enable_ipv6', wanted.ipv6, found?.ipv6),
    ...mapDifferences('driver_opts', wanted.driver?.options ?? {}, found?.driver?.options ?? {}),
  ]
}

/** Compares only what the file sets, because the cluster chooses the rest. */
function listIpamDifferences({ ipam: wanted }: NetworkSpec, { ipam, spec }: Network): readonly string[] {
  const configs = (ipam ?? spec?.ipam)?.configs ?? []
  const driver = wanted?.driver?.name ?? 'default'
  return [
    ...(driver === 'default' ? [] : difference('ipam.driver', driver, spec?.ipam?.driver?.name || 'default')),
    ...(wanted?.configs ?? []).flatMap(({ subnet, range, gateway }) => {
      const same = configs.find((each) => subnet === '' || isSameSubnet(each.subnet, subnet))
      if (same === undefined) return difference('ipam.config.subnet', subnet || undefined, configs[0]?.subnet)
      return [
        ...(range === '' ? [] : difference('ipam.config.ip_range', range, same.range || undefined)),
        ...(gateway === '' ? [] : difference('ipam.config.gateway', gateway, same.gateway || undefined)),
      ]
    }),
  ]
}

/** The cluster stores a subnet without host bits, and IPv6 addresses in their shortest form. */
function isSameSubnet(stored: string, written: string): boolean {
  if (!ipaddr.isValidCIDR(stored) || !ipaddr.isValidCIDR(written)) return false
  const [base, length] = ipaddr.parseCIDR(stored)
  const [address, wantedLength] = ipaddr.parseCIDR(written)
  return base.kind() === address.kind() && length === wantedLength && address.match(base, length)
}
