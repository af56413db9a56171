/**
 * Limits what the proxy holds for all clients, and for one address. The limits follow the node's memory.
 *
 * An address has a share of the connections and of the open requests, which is enough for a large office. A download
 * costs more: if its client does not read, it fills the buffers of three sockets, with up to 2 MB. So an address has
 * fewer downloads, and its further GET requests wait until some have ended. If it has sent too many at the same moment,
 * the surplus is redirected to the same URL, and waits then. Idle streams do not count (downloads.ts). Trusted proxies
 * have no limits of their own.
 *
 * HAProxy 2.6 has three counters for a request. A route's `inflightreq` needs one, and limits open requests itself. So
 * the first replaces the limit of requests, and the second the limit of downloads.
 */
import { HAS_LIMITS } from './matching.ts'
import { addressAcl, isSet, matches, word } from './syntax.ts'

export interface Limits {
  readonly connections: number
  readonly perAddress: { readonly connections: number; readonly requests: number; readonly downloads: number }
}

export const ADDRESS_LIMITS = ['connections', 'requests', 'downloads'] as const
type AddressLimit = (typeof ADDRESS_LIMITS)[number]

/** A limit that has recently refused or delayed an address. */
export interface ReachedLimit {
  readonly name: AddressLimit
  readonly address: string
  readonly allowed: number
}

/** Returns the variable that says when the limit has last acted, and on whom: `<Unix time in seconds>/<address>`. */
export const toReachedVariable = (name: AddressLimit): string => `proc.reached_${name}`

const recordReached = (name: AddressLimit): string => `set-var-fmt(${toReachedVariable(name)}) %[date]/%[src]`

/** Counts the responses that announce a large size. */
const DOWNLOADS_TABLE = 'downloads-by-address'
/** Counts the responses without a size, which may be idle. They have the same limit. */
export const STREAMS_TABLE = 'streams-by-address'

/** The log line with which the script says that requests wait for their address's downloads. */
export const DELAYED_LINE = 'delayed'

const MIB = 2 ** 20
/** With smaller limits, a few browsers would reach them. */
const SMALLEST_NODE_BYTES = 1_024 * MIB
/** A browser sends up to 100 requests at a time. */
const FEWEST_DOWNLOADS = 128
const MOST_CONNECTIONS = 32_768

/** A node with 2 GB gets 16,384 connections. One address gets 1,024 of them, 4,096 requests and 128 downloads. */
export function toLimits(nodeBytes: number): Limits {
  const mebibytes = Math.max(nodeBytes, SMALLEST_NODE_BYTES) / MIB
  const connections = Math.min(Math.round(mebibytes * 8), MOST_CONNECTIONS)
  return {
    connections,
    perAddress: {
      connections: Math.round(connections / 16),
      requests: Math.round(connections / 4),
      downloads: Math.max(Math.round(mebibytes / 16), FEWEST_DOWNLOADS),
    },
  }
}

/**
 * Each connection may need a second one, to its task. Further clients wait in the kernel's queue. `maxconn` would fail
 * on a machine that allows fewer file descriptors, and HAProxy does not recover from reaching `tune.buffers.limit`.
 */
export const globalLimit = ({ connections }: Limits): string => `fd-hard-limit ${2 * connections}`

/** An entry does not expire while it is in use. */
export const LIMIT_TABLES = [...ADDRESS_LIMITS, 'streams'].flatMap((name) => [
  `backend ${name}-by-address`,
  'stick-table type ipv6 size 100k expire 1s store conn_cur',
])

/** One subscriber has a whole /64. */
const ADDRESS = 'src,ipmask(32,64)'
/** The address of the connection. Not set for a trusted proxy. */
const LIMITED = 'sess.limited'

/** The peers that stand for many clients. */
interface Intermediaries {
  readonly trusted: readonly string[]
  /** Whether the ACL `sends_proxy` exists. */
  readonly hasBalancers: boolean
}

/** Returns the rules for a new connection. They follow `proxyProtocolRules`. */
export function connectionLimits({ perAddress }: Limits, { trusted, hasBalancers }: Intermediaries): readonly string[] {
  const hasTooMany = `{ sc_conn_cur(2) gt ${perAddress.connections} }`
  const limit = (phase: string, tracking: string): readonly string[] => [
    `tcp-request ${phase} track-sc2 ${tracking}`,
    `tcp-request ${phase} ${recordReached('connections')} if ${hasTooMany}`,
    `tcp-request ${phase} reject if ${hasTooMany}`,
  ]
  return [
    'acl unlimited always_false',
    ...addressAcl('unlimited', 'src', trusted),
    // Before the TLS handshake, which a client need not finish.
    ...limit(
      'connection',
      `${ADDRESS} table connections-by-address unless unlimited${hasBalancers ? ' || sends_proxy' : ''}`,
    ),
    // A PROXY header has named the client by now. It may have an IPv4 address in the form of IPv6.
    `tcp-request session set-var(${LIMITED}) ${ADDRESS} unless unlimited`,
    `tcp-request session set-var(${LIMITED}) src if !unlimited ${matches('src', 'ip', '0.0.0.0/0')}`,
    ...limit('session', `var(${LIMITED}) table connections-by-address`),
  ]
}

/** A smaller response fits into the buffers on its way, so it ends whether or not the client reads. */
export const DOWNLOAD_BYTES = 65_536

const HAS_TURN = 'txn.has_turn'
/** Path and query, before any middleware. */
const TARGET = 'txn.target'

const HAS_SIZE = '{ res.hdr(content-length) -m found }'
const IS_DOWNLOAD = [
  '{ method GET } { status 200:203 206 400:599 }',
  `!{ res.hdr_val(content-length) le ${DOWNLOAD_BYTES} }`,
  '!{ res.hdr(content-type) -i -m beg text/event-stream }',
].join(' ')

/** Returns the rules for a request. They follow `matchingRules`. */
export function requestLimits({ perAddress: { requests, downloads } }: Limits): readonly string[] {
  const hasDownloads = (comparison: string): string =>
    [DOWNLOADS_TABLE, STREAMS_TABLE]
      .map((table) => `{ var(${LIMITED}),table_conn_cur(${table}) ${comparison} } { method GET }`)
      .join(' || ')
  const hasTooManyRequests = `{ sc_conn_cur(0) gt ${requests} }`
  // The other half is for the requests that are already on their way.
  const unhindered = Math.round(downloads / 2)
  const reason = `${downloads} open downloads for each address that is not a trusted proxy`
  // A body would hold a buffer. Without the dot, a path such as `//example.org` would name another host.
  const tryAgain = `status 307 hdr location /.%[var(${TARGET})] hdr cache-control no-store`
  return [
    `http-request track-sc0 var(${LIMITED}) table requests-by-address unless { var(txn.route) -m sub ${HAS_LIMITS} }`,
    `http-request ${recordReached('requests')} if ${hasTooManyRequests}`,
    // This closes the connection. A response would hold a buffer for as long as the client does not read it.
    `http-request reject if ${hasTooManyRequests}`,
    `http-request lua.wait_for_downloads ${unhindered} if ${hasDownloads(`ge ${unhindered}`)}`,
    `http-request set-var(${TARGET}) pathq if { method GET }`,
    `http-response lua.return_turn if ${isSet(HAS_TURN)}`,
    `http-response allow unless ${IS_DOWNLOAD} ${isSet(LIMITED)}`,
    `http-response track-sc1 var(${LIMITED}) table ${DOWNLOADS_TABLE} if ${HAS_SIZE}`,
    `http-response track-sc1 var(${LIMITED}) table ${STREAMS_TABLE} unless ${HAS_SIZE}`,
    `http-response return ${tryAgain} hdr essaim-limit ${word(reason)} if ${hasDownloads(`gt ${downloads}`)}`,
  ]
}

export const LIMITS_SCRIPT = String.raw`
local DOWNLOAD_WAIT_LIMIT_MS = 30000 -- Then the request goes on, because its response may be small.

-- HAProxy counts a download only when its response begins. Until then, a request that has waited holds a turn.
local turns_by_address = {} -- address -> { count, taken_ms }
local TURN_LIMIT_MS = 3000 -- Long polls and aborted requests do not return their turns in time.

local function take_turn(txn, address, limit)
  -- HAProxy converts an IPv4 address to the table's type, but not its text.
  local key = address:find(":") and address or "::ffff:" .. address
  local downloads = math.max(txn.c:table_conn_cur(key, "${DOWNLOADS_TABLE}") or 0, txn.c:table_conn_cur(key, "${STREAMS_TABLE}") or 0)
  if downloads >= limit then return false end
  local now = now_ms()
  for other, turns in pairs(turns_by_address) do
    if math.abs(now - turns.taken_ms) > TURN_LIMIT_MS then turns_by_address[other] = nil end
  end
  local count = turns_by_address[address] and turns_by_address[address].count or 0
  if downloads + count >= limit then return false end
  turns_by_address[address] = { count = count + 1, taken_ms = now }
  txn:set_var("${HAS_TURN}", true)
  return true
end

core.register_action("return_turn", { "http-res" }, function(txn)
  local turns = turns_by_address[txn:get_var("${LIMITED}")]
  if turns then turns.count = math.max(0, turns.count - 1) end
end)

local RECOUNT_PERIOD_MS = 200
local recount_requested_ms = 0

local function request_recount(txn)
  local now = now_ms()
  if math.abs(now - recount_requested_ms) < RECOUNT_PERIOD_MS then return end
  recount_requested_ms = now
  txn:Info("${DELAYED_LINE}")
end

local REPORTED_WAIT_MS = 5000 -- A gallery of large images causes shorter waits.

core.register_action("wait_for_downloads", { "http-req" }, function(txn, limit)
  local address, waited_ms = txn:get_var("${LIMITED}"), 0
  repeat
    request_recount(txn)
    local pause_ms = math.random(20, 400)
    core.msleep(pause_ms)
    waited_ms = waited_ms + pause_ms
    if waited_ms >= REPORTED_WAIT_MS then
      txn:set_var("${toReachedVariable('downloads')}", core.now().sec .. "/" .. address)
    end
  until waited_ms >= DOWNLOAD_WAIT_LIMIT_MS or txn.sf:stopping() == "1" or take_turn(txn, address, tonumber(limit))
  txn:set_var("txn.held_ms", waited_ms)
end, 1)
`
