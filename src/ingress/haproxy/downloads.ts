/**
 * Corrects the number of an address's downloads (limits.ts).
 *
 * A response without a size may be a download or an idle stream, so HAProxy counts both. When an address has
 * many, this replaces the count by the number of stalled responses: those whose data waits for the client. Without
 * essaimd, the higher count stays. Source: HAProxy 2.6 management guide, section 9.3 (`show sess`, `set table`).
 */
import type { Clock } from '../../shared/base/clock.ts'
import { formatAddress6, parseAddress, parseAddress6 } from '../../shared/ipam/index.ts'
import { DOWNLOAD_BYTES, STREAMS_TABLE } from './limits.ts'
import type { RuntimeApi } from './runtime-api.ts'

interface Stream {
  readonly id: string
  /** As `toSubscriber` returns it. '' for a Unix socket. */
  readonly peer: string
  readonly isStalled: boolean
}

/** The key of an entry in `show table`, and the number of responses that refer to it. */
const TABLE_ENTRY = / key=([\da-f:.]+) use=(\d+) /g
/** The id and the peer's address in a line of `show sess`. */
const STREAM = /^(0x[\da-f]+): proto=\S+ src=(\S+):\d+ .*/gm
/** The response's buffer has data. Since 2.9, data may bypass that buffer, but the client's write timeout runs. */
const STALLED = / rp\[f=\w+,i=[1-9]| scf=\[[^\]]*wex=\d/
/** The bytes that the task has sent, in the details of a stream. */
const RESPONSE_BYTES = /^ +res=.* total=(\d+)/m

/** An address with a smaller share of its limit is far from being delayed. */
const RECOUNTED_SHARE = 0.25
/** HAProxy pauses its threads while it lists streams. So a pause follows, this many times as long as the recount. */
const PAUSE_FACTOR = 5
/** A download looks idle until its first data arrives, so a burst can exceed the limit. It has this long to finish. */
const SURPLUS_GRACE_MS = 10_000

export class DownloadCounter {
  readonly #api: RuntimeApi
  readonly #clock: Clock
  readonly #limit: number
  #dueMs = 0
  /** By the key of each address that exceeds the limit. */
  #exceededSinceMs = new Map<string, number>()

  /** @param limit the downloads that one address may have */
  constructor(api: RuntimeApi, clock: Clock, limit: number) {
    this.#api = api
    this.#clock = clock
    this.#limit = limit
  }

  /** Does nothing during another call, or shortly after it. @throws unavailable `proxy-lost` */
  async recount(): Promise<void> {
    const startMs = this.#clock.monotonicMs()
    if (startMs < this.#dueMs) return
    this.#dueMs = Infinity
    try {
      await this.#recountBusyAddresses()
    } finally {
      const endMs = this.#clock.monotonicMs()
      this.#dueMs = endMs + (endMs - startMs) * PAUSE_FACTOR
    }
  }

  async #recountBusyAddresses(): Promise<void> {
    const table = await this.#api.ask(`show table ${STREAMS_TABLE}`)
    const entries = [...table.matchAll(TABLE_ENTRY)].map(([, key = '', open]) => ({ key, open: Number(open) }))
    const busy = entries.filter(({ open }) => open >= this.#limit * RECOUNTED_SHARE)
    const exceededBefore = this.#exceededSinceMs
    this.#exceededSinceMs = new Map()
    if (busy.length === 0) return

    const streams = parseStreams(await this.#api.ask('show sess'))
    const byPeer = Map.groupBy(streams, ({ peer }) => peer)
    const counted = new Set(entries.map(({ key }) => toSubscriber(key)))
    const stalledOfOtherPeers = streams.filter(({ peer, isStalled }) => isStalled && !counted.has(peer)).length
    for (const { key, open } of busy) {
      const own = byPeer.get(toSubscriber(key)) ?? []
      const stalled = own.filter(({ isStalled }) => isStalled)
      // With the PROXY protocol, the list names the balancer. Any of its streams may belong to this address.
      const unlisted = Math.max(0, open - own.length)
      const downloads = Math.min(open, stalled.length + Math.min(unlisted, stalledOfOtherPeers))
      await this.#api.ask(`set table ${STREAMS_TABLE} key ${key} data.conn_cur ${downloads}`)
      if (downloads <= this.#limit) continue
      const nowMs = this.#clock.monotonicMs()
      const sinceMs = exceededBefore.get(key) ?? nowMs
      this.#exceededSinceMs.set(key, sinceMs)
      if (nowMs - sinceMs >= SURPLUS_GRACE_MS) await this.#closeSurplus(stalled)
    }
  }

  /** Streams that were admitted while they were idle may stall later. Those that have come furthest stay open. */
  async #closeSurplus(stalled: readonly Stream[]): Promise<void> {
    if (stalled.length <= this.#limit) return
    const details = await this.#api.askAll(stalled.map(({ id }) => `show sess ${id}`))
    const downloads = stalled
      .map(({ id }, index) => ({ id, bytes: Number(RESPONSE_BYTES.exec(details[index] ?? '')?.[1]) }))
      .filter(({ bytes }) => bytes > DOWNLOAD_BYTES)
      .sort((left, right) => right.bytes - left.bytes)
    const surplus = downloads.slice(this.#limit)
    if (surplus.length > 0) await this.#api.askAll(surplus.map(({ id }) => `shutdown session ${id}`))
  }
}

function parseStreams(list: string): readonly Stream[] {
  return [...list.matchAll(STREAM)].map(([line, id = '', address = '']) => ({
    id,
    peer: toSubscriber(address),
    isStalled: STALLED.test(line),
  }))
}

/** Returns an IPv4 address, or the start of an IPv6 address's /64. Returns '' for any other text. */
function toSubscriber(address: string): string {
  const unmapped = address.replace(/^::ffff:/, '')
  if (parseAddress(unmapped) !== undefined) return unmapped
  const bits = parseAddress6(address)
  return bits === undefined ? '' : formatAddress6((bits >> 64n) << 64n)
}
