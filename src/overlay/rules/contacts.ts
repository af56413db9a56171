/**
 * The table in which a container's namespace records its contacts: the next hops to which it has ever opened a flow.
 *
 * A search for flows reads the connection table of the whole machine, so it is worth skipping the containers that
 * cannot have any. That needs a complete record. The table is therefore created only with the namespace and never
 * repaired: a namespace without it is always searched. The kernel limits the set to 65,535 elements, and ignores
 * further contacts.
 */
import { RulesetBuilder, type Ruleset } from '../model/ruleset.ts'
import { CONTACTS } from '../model/names.ts'
import type { FamilyWords } from './words.ts'

export function contactsRuleset({ family, address }: FamilyWords): Ruleset {
  const builder = new RulesetBuilder(family)
  builder.set(CONTACTS.set, `type inet_proto . ${address}; flags dynamic`, [])
  const record = `add @${CONTACTS.set} { meta l4proto . rt ${family} nexthop }`
  // A NAT chain sees only the first packet of a flow.
  builder.chain(
    'e_contact',
    ['tcp', 'udp'].map((protocol) => `meta oiftype ether meta l4proto ${protocol} ${record}`),
    'type nat hook postrouting priority 0',
  )
  return { ...builder.build(), table: CONTACTS.table }
}
