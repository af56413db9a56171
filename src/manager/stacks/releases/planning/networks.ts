/** Creates, replaces and removes the networks of a stack. */
import type { NetworkSpec } from '../../../../../proto/gen/objects.ts'
import type { DesiredStack } from '../../../../../proto/gen/releases.ts'
import { nameOf } from '../../../../shared/service-spec/lookups.ts'
import { hasCode, notFound } from '../../../../shared/base/errors.ts'
import { newClusterObjectId } from '../../../../shared/base/ids.ts'
import { addNetwork, withEncryption } from '../../../control/networks.ts'
import { find } from '../../../control/references.ts'
import { listOwned } from '../../../facts/stack-index.ts'
import type { Draft } from './draft.ts'
import { hasDroppedIpam, listNetworkDifferences } from './network-differences.ts'
import { isInFirstReleases } from '../../../facts/release-state.ts'
import { planReplacements, type NetworkReplacement } from './network-replacement.ts'
import { stackOfSpec } from '../model/records.ts'
import { actorOf } from '../model/writes.ts'

/**
 * Creates the missing networks on the draft, and replaces those that have other settings than the request.
 * @throws not-found `network`; the errors of `planReplacements` and `addNetwork`
 */
export function planNetworks(draft: Draft, desired: DesiredStack): void {
  const { view, stack, random } = draft.writer
  for (const name of desired.externalNetworks) requireExternal(draft, name)
  const missing: NetworkSpec[] = []
  const replacements: NetworkReplacement[] = []
  for (const spec of desired.networks) {
    const found = view.byName('network', nameOf({ spec })).find((each) => stackOfSpec(each.spec) === stack)
    if (found === undefined) {
      missing.push(spec)
      continue
    }
    const differences = listNetworkDifferences(withEncryption(view, spec), found)
    // A stack that has worked keeps its addresses, unless the file asks for others.
    if (differences.length > 0 || (hasDroppedIpam(spec, found) && isInFirstReleases(view, stack)))
      replacements.push({ oldId: found.id, id: newClusterObjectId(random), spec, differences })
  }
  // This comes first, because it may free the subnet of a missing network.
  if (replacements.length > 0) planReplacements(draft, desired, replacements)
  for (const spec of missing) {
    const Name = nameOf({ spec })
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
