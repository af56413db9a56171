/**
 * Creates the host's rules that decide how a packet is routed: by the table of the overlays (model/routing.ts), or by
 * the host's own tables. The first packet of a connection records in the connection's mark which of its ends are in an
 * overlay. Each packet towards such an end then gets the mark that selects the overlays' table.
 */
import { PROXY_USER } from '../../shared/networks/overlay-source.ts'
import { CONNECTION, OVERLAY_MARK } from '../model/routing.ts'
import type { RulesetBuilder } from '../model/ruleset.ts'
import type { GuardedBridge } from './forgery.ts'
import { has, hex, lacks, quoted, type FamilyWords } from './words.ts'

const record = (bit: number): string => `ct mark set ct mark or ${hex(bit)}`

export const IS_MARKED = `meta mark and ${hex(OVERLAY_MARK)} != 0`
export const MARK = `meta mark set meta mark or ${hex(OVERLAY_MARK)}`
const UNMARK = `meta mark set meta mark and ${hex(~OVERLAY_MARK)}`

/**
 * Statements for the first packet of a connection whose destination is translated to an address in an overlay. The
 * host's own packets need their mark immediately, because NAT routes them again.
 */
export const INTO_OVERLAY = `${record(CONNECTION.toOverlay)} ${MARK}`

/** Unlike `ct state new`, this does not match further packets of a connection that has had no reply. */
const IS_FIRST = 'ct direction original ct status and confirmed == 0'

/** VXLAN packets and frames that only pass through a bridge are most of the traffic, and need none of these rules. */
const SKIP_UNTRACKED = 'ct state untracked accept'

const TOWARDS_OVERLAY = [
  `ct direction original ${has(CONNECTION.toOverlay)} ${MARK} accept`,
  `ct direction reply ${has(CONNECTION.fromOverlay)} ${MARK} accept`,
]

export interface SteeringInput {
  readonly bridges: readonly GuardedBridge[]
  /** UDP port of VXLAN; undefined outside a cluster. */
  readonly vxlanPort: number | undefined
}

export const hasOverlays = ({ bridges }: SteeringInput): boolean => bridges.some(({ kind }) => kind !== 'local')

/** Matches packets from an overlay to its gateway. The address is not local for anyone else. */
export const toGateway = ({ family }: FamilyWords): string => `iifname . ${family} daddr @e_overlay_gateways`

export function addSteering(builder: RulesetBuilder, input: SteeringInput, words: FamilyWords): void {
  const overlays = input.bridges.filter(({ kind, internal }) => kind !== 'local' && !internal)
  builder.set(
    'e_overlay_gateways',
    `type ifname . ${words.address}`,
    overlays.flatMap(({ name, addresses }) => addresses.map((address) => `${quoted(name)} . ${address}`)),
  )
  const leaving = [
    'iifname != @e_overlays accept',
    UNMARK,
    // The reply to a visitor who has the gateway's address.
    'ct status snat accept',
    `${toGateway(words)} ${MARK}`,
  ]
  // After other programs have set their marks, and checked the source with the one from `e_raw`.
  builder.chain(
    'e_steer',
    [SKIP_UNTRACKED, ...routeBySource(words), ...(hasOverlays(input) ? [...TOWARDS_OVERLAY, ...leaving] : [])],
    'type filter hook prerouting priority 200',
  )
  if (!hasOverlays(input)) return
  addSides(builder, input, words)
  // Before NAT, which routes the packet again.
  builder.chain(
    'e_steer_out',
    [
      SKIP_UNTRACKED,
      // A direct call passes no route's guards. Calls to published ports are translated later, and do not match.
      `${IS_FIRST} oifname @e_overlays meta skuid != 0 meta skuid != ${PROXY_USER} drop`,
      `${IS_FIRST} oifname @e_overlays ${record(CONNECTION.toOverlay)}`,
      'oifname @e_overlays accept',
      ...TOWARDS_OVERLAY,
    ],
    'type route hook output priority -140',
  )
  // VXLAN would route its own packet with the mark, and a node may have an address of an overlay.
  builder.chain(
    'e_steered',
    [`${IS_MARKED} oifname @e_overlays ${UNMARK}`],
    'type filter hook postrouting priority 200',
  )
}

/**
 * Records which connections come from overlays. Drops packets that match a connection of the other side: a container
 * must not speak for the machine that has the same address, nor that machine for the container.
 */
function addSides(builder: RulesetBuilder, input: SteeringInput, words: FamilyWords): void {
  const { toOverlay, fromOverlay } = CONNECTION
  const guards = (test: typeof has): readonly string[] => [
    `ct direction original ${test(fromOverlay)} drop`,
    `ct direction reply ${test(toOverlay)} drop`,
  ]
  builder.chain('e_inside', [`${IS_FIRST} ${record(fromOverlay)}`, ...guards(lacks), ...refuseNodeProbes(input, words)])
  builder.chain(
    'e_side',
    [
      SKIP_UNTRACKED,
      'iifname @e_overlays goto e_inside',
      'iifname "lo" accept',
      ...guards(has),
      // With the mark of `INTO_OVERLAY`, a firewall would look for the way back to a visitor in the overlays.
      `${has(toOverlay)} ${UNMARK}`,
    ],
    'type filter hook prerouting priority -90',
  )
}

/**
 * Refuses connections that other nodes use to check whether this node responds (node-probe.ts). This must happen here,
 * because a host firewall may drop them.
 */
function refuseNodeProbes({ bridges, vxlanPort }: SteeringInput, words: FamilyWords): readonly string[] {
  if (vxlanPort === undefined) return []
  return bridges
    .filter(({ kind }) => kind === 'ingress')
    .map(
      ({ name }) =>
        `ct state new iifname ${quoted(name)} ${toGateway(words)} tcp dport ${vxlanPort} reject with tcp reset`,
    )
}

/**
 * Lets the host's rules for source addresses (`ip rule from`) apply to the replies of published ports. NAT restores the
 * address that the client has called only after routing. So if a reply would leave by another interface than its
 * request came in, these rules restore the address earlier.
 */
function routeBySource({ family: ip }: FamilyWords): readonly string[] {
  const isReply = 'ct direction reply iifname . ether daddr @e_own_macs meta l4proto { tcp, udp }'
  const isRequest = 'ct state new ct status dnat iifname != @e_ours iifname != "lo"'
  return [
    `${isRequest} fib saddr . iif oif missing ${record(CONNECTION.asymmetric)}`,
    `${has(CONNECTION.asymmetric)} ${isReply} ${ip} saddr set ct original ${ip} daddr`,
  ]
}
