/**
 * Keeps room in the tables of the kernel that all containers share. rules/limits.ts has the rules for the same purpose.
 *
 * Connections are counted only when the table is nearly full. nftables could count them all the time (`ct count`), but
 * it then reads a container's whole list for each new connection, and it ignores closed ones, which still use entries.
 */
import { readFileSync, writeFileSync } from 'node:fs'
import { pathExists } from '../../shared/base/read-state.ts'
import { CONNECTION, toAddressKey } from '../model/routing.ts'
import { deleteFlow, visitFlows, type Flow } from './conntrack.ts'
import type { NetlinkSocket } from './netlink.ts'

/**
 * Fractions of the connection table's size. If more than `CROWDED` is used, flows are deleted down to `TRIMMED`.
 * Trimming never leaves a container with less than `GUARANTEED`.
 */
const CROWDED = 0.9
const TRIMMED = 0.75
const GUARANTEED = 0.125

const numberIn = (path: string): number => Number(readFileSync(path, 'utf8'))

/**
 * Raises the limits of the neighbour tables, and never lowers them. Does nothing outside the machine's first network
 * namespace, where the settings do not exist.
 */
export function enlargeNeighbourTables(entries: number): void {
  for (const family of ['ipv4', 'ipv6'])
    for (const [name, desired] of Object.entries({ gc_thresh3: entries, gc_thresh2: entries >> 1 })) {
      const path = `/proc/sys/net/${family}/neigh/default/${name}`
      if (pathExists(path) && numberIn(path) < desired) writeFileSync(path, String(desired))
    }
}

/** Returns the maximum number of tracked connections. The kernel's value 0 means no limit. */
export const connectionTableSize = (): number => numberIn('/proc/sys/net/netfilter/nf_conntrack_max') || Infinity

export const isConnectionTableCrowded = (size: number): boolean =>
  numberIn('/proc/sys/net/netfilter/nf_conntrack_count') > size * CROWDED

/**
 * Deletes flows of the container that has opened the most. Those that would expire first are deleted: closed
 * connections, then the ones that have been idle longest.
 *
 * @param owners container ids by `toAddressKey`
 * @returns the id of that container; undefined when no container has caused the crowded table
 */
export function trimConnectionTable(
  socket: NetlinkSocket,
  size: number,
  owners: ReadonlyMap<string, string>,
): string | undefined {
  const expiries = new Map([...owners.values()].map((id) => [id, new Array<number>()]))
  const ownerOf = ({ original, mark }: Flow): string | undefined =>
    owners.get(toAddressKey(original.source, (mark & CONNECTION.fromOverlay) !== 0))
  let used = 0
  visitFlows(socket, (flow) => {
    const own = expiries.get(ownerOf(flow) ?? '')
    own?.push(flow.expiresInS)
    // The kernel replaces unreplied flows by itself. A flood of them from outside must not harm a container.
    if (own !== undefined || flow.hasReply) used += 1
  })
  const [owner, seconds = []] = [...expiries].sort(([, left], [, right]) => right.length - left.length)[0] ?? []
  const surplus = Math.floor(Math.min(used - size * TRIMMED, seconds.length - size * GUARANTEED))
  if (surplus <= 0) return undefined
  const latestS = Uint32Array.from(seconds).sort()[surplus - 1] ?? 0
  const chosen: Flow[] = []
  visitFlows(socket, (flow) => {
    if (chosen.length < surplus && flow.expiresInS <= latestS && ownerOf(flow) === owner) chosen.push(flow)
  })
  for (const flow of chosen) deleteFlow(socket, flow)
  return owner
}
