/** Lists each port of a node, with the clients and the input that the fuzzer uses for it. */
import * as fc from 'fast-check'
import { WEBHOOK_PATH } from '../../src/shared/api-types/swarm.ts'
import {
  FrameType,
  Flag,
  frame,
  grpcHeaders,
  grpcMessage,
  headerBlock,
  ping,
  PREFACE,
  resetStream,
  settings,
  settingsAck,
} from '../kit/http2-frames.ts'
import {
  API_REQUESTS,
  CLIENT_HELLO,
  DNS_QUERIES,
  MESSAGES,
  VXLAN_FRAMES,
  WEB_SOCKET_FRAMES,
  callsOf,
  hijackedRequests,
  raftConversations,
  type ApiRequest,
  type Identity,
} from './corpus.ts'
import {
  DNS_FLOODS,
  httpFloods,
  STRANGER_GRPC_FLOODS,
  TCP_FLOODS,
  tlsFloods,
  WORKER_GRPC_FLOODS,
  type Flood,
} from './floods.ts'
import { anyProtobuf, deepProtobuf, corruptedBytes, corruptedJson, corruptedParts } from './mutations.ts'

/** One connection, or one burst of datagrams. */
export interface Case {
  readonly parts: readonly Buffer[]
  /** The ALPN protocol for TLS. If absent, the bytes are sent without TLS. */
  readonly alpn?: string
  /** Position of a byte that is changed after encryption. */
  readonly corruptedWireByte?: number
}

export interface PortKind {
  readonly transport: 'tcp' | 'tls' | 'udp'
  readonly identity: Identity
  /** Where the attacker runs: outside the hosts, on the manager's host, or in the network of a container. */
  readonly from: 'outside' | 'manager' | 'container'
  cases(facts: PortFacts): fc.Arbitrary<Case>
  /** Every TCP port that a client reaches without authentication has floods. */
  readonly floods?: readonly Flood[]
}

export interface PortFacts {
  /** Id of the node whose certificate the attacker presents. */
  readonly nodeId: string
  /** A container that runs on the manager's host. */
  readonly container: string
}

const asPart = (part: fc.Arbitrary<Buffer>): fc.Arbitrary<readonly Buffer[]> => part.map((bytes) => [bytes])
const noise = asPart(fc.uint8Array({ maxLength: 300 }).map((bytes) => Buffer.from(bytes)))

/** Returns cases with a corrupted handshake, and cases that send the payload after a valid handshake. */
function tls(alpn: string | undefined, speech: fc.Arbitrary<readonly Buffer[]>): fc.Arbitrary<Case> {
  const within = alpn === undefined ? {} : { alpn }
  return fc.oneof(
    { weight: 1, arbitrary: corruptedBytes(CLIENT_HELLO).map((bytes) => ({ parts: [bytes] })) },
    {
      weight: 1,
      arbitrary: fc
        .tuple(speech, fc.nat(3_000))
        .map(([parts, corruptedWireByte]) => ({ parts, alpn: alpn ?? '', corruptedWireByte })),
    },
    { weight: 1, arbitrary: noise.map((parts) => ({ parts, alpn: alpn ?? '', ...within })) },
    { weight: 8, arbitrary: speech.map((parts) => ({ parts, alpn: alpn ?? '', ...within })) },
  )
}

// gRPC: headers, framed messages and control frames.

function grpc(identity: Identity): fc.Arbitrary<readonly Buffer[]> {
  const body = fc.oneof(
    { weight: 4, arbitrary: anyProtobuf },
    { weight: 3, arbitrary: fc.constantFrom(...MESSAGES).chain(corruptedBytes) },
    { weight: 1, arbitrary: deepProtobuf },
    { weight: 1, arbitrary: fc.constant(Buffer.alloc(0)) },
  )
  const extra = fc.constantFrom(
    ['essaim-forwarded-caller', '{"kind":"local"}'],
    ['grpc-timeout', '99999999999n'],
    ['grpc-encoding', 'gzip'],
    ['essaim-error-bin', '%%%'],
    ['content-length', '-1'],
    ['te', 'x'.repeat(9_000)],
  )
  const call = fc
    .tuple(fc.constantFrom(...callsOf(identity)), body, fc.option(extra, { freq: 3 }), fc.integer({ min: 0, max: 3 }))
    .chain(([path, bytes, header, messages]) => {
      const headers = [...grpcHeaders(path), ...(header === null ? [] : [[header[0] ?? '', header[1] ?? ''] as const])]
      const frames = [
        frame(FrameType.headers, Flag.endHeaders, 1, headerBlock(headers)),
        ...Array.from({ length: messages }, () => frame(FrameType.data, 0, 1, grpcMessage(bytes).subarray(0, 16_384))),
        frame(FrameType.data, Flag.endStream, 1),
      ]
      const between = [
        settings(),
        settingsAck(),
        ping(),
        resetStream(1),
        frame(FrameType.windowUpdate, 0, 1, Buffer.from([0, 0, 1, 0])),
        frame(FrameType.priority, 0, 1, Buffer.alloc(5)),
        frame(FrameType.goAway, 0, 0, Buffer.alloc(8)),
      ]
      const whole = fc.constant(frames)
      return fc.oneof(
        { weight: 2, arbitrary: whole },
        { weight: 2, arbitrary: corruptedParts(frames) },
        { weight: 1, arbitrary: fc.shuffledSubarray([...frames, ...between]) },
      )
    })
  return fc.oneof(
    { weight: 9, arbitrary: call.map((frames) => [PREFACE, settings(), ...frames]) },
    { weight: 1, arbitrary: call.chain((frames) => corruptedParts([PREFACE, settings(), ...frames])) },
  )
}

// HTTP/1: the Engine API, blobs, metrics.

function written({ method, path }: ApiRequest, host: string, body: Buffer | undefined, more = ''): Buffer {
  const length = body === undefined ? '' : `Content-Type: application/json\r\nContent-Length: ${body.length}\r\n`
  return Buffer.concat([
    Buffer.from(`${method} ${encodeURI(path)} HTTP/1.1\r\nHost: ${host}\r\nConnection: close\r\n${length}${more}\r\n`),
    body ?? Buffer.alloc(0),
  ])
}

const HEADERS = [
  'Transfer-Encoding: chunked\r\n',
  'Content-Length: 5\r\n',
  'Expect: 100-continue\r\n',
  'X-Registry-Auth: bm90IGpzb24=\r\n',
  'X-Registry-Auth: %%%\r\n',
  'Content-Encoding: gzip\r\n',
  'Connection: Upgrade\r\nUpgrade: h2c\r\n',
  `X-Long: ${'y'.repeat(20_000)}\r\n`,
  'X-Registry-Config: W10=\r\n',
  'Content-Type: text/plain\r\n',
]

/** The method is never changed and corrupted paths name no existing object, so no request can stop anything. */
function http(requests: readonly ApiRequest[], host = 'x'): fc.Arbitrary<readonly Buffer[]> {
  const request = fc.constantFrom(...requests).chain((each) => {
    const sent = each.body === undefined ? fc.constant(undefined) : corruptedJson(each.body)
    const query = fc
      .tuple(
        fc.constantFrom('filters', 'limit', 'since', 'version', 'name', 'x'),
        fc.constantFrom('{}', '[', '-1', '{"a":{"b":1}}', '%00', '9'.repeat(40), ''),
      )
      .map(([name, value]) => `${each.path}${each.path.includes('?') ? '&' : '?'}${name}=${value}`)
    return fc
      .tuple(sent, fc.option(query, { nil: each.path }), fc.option(fc.constantFrom(...HEADERS), { freq: 4, nil: '' }))
      .map(([bytes, path, more]) => written({ ...each, path }, host, bytes, more))
  })
  return fc.oneof(
    { weight: 6, arbitrary: asPart(request) },
    { weight: 2, arbitrary: asPart(request.chain((bytes) => corruptedBytes(bytes))) },
    { weight: 1, arbitrary: fc.tuple(request, request).map(([left, right]) => [left, right]) },
    { weight: 1, arbitrary: noise },
  )
}

function hijacked(container: string): fc.Arbitrary<readonly Buffer[]> {
  const speech = fc.oneof(
    { weight: 2, arbitrary: corruptedParts(WEB_SOCKET_FRAMES) },
    { weight: 1, arbitrary: noise },
    {
      weight: 1,
      arbitrary: fc
        .constantFrom('ffffffffff\r\n', '-1\r\n', '5\r\nabc', '0\r\n\r\n')
        .map((text) => [Buffer.from(text)]),
    },
  )
  return fc
    .tuple(
      fc.constantFrom(...hijackedRequests(container)).map((text) => Buffer.from(text)),
      speech,
      fc.boolean(),
    )
    .chain(([head, rest, isSpoiled]) =>
      (isSpoiled ? corruptedBytes(head) : fc.constant(head)).map((first) => [first, ...rest]),
    )
}

const plain = (parts: fc.Arbitrary<readonly Buffer[]>): fc.Arbitrary<Case> => parts.map((each) => ({ parts: each }))
const BLOBS: readonly ApiRequest[] = [
  { method: 'GET', path: `/v2/blobs/sha256:${'a'.repeat(64)}` },
  { method: 'HEAD', path: '/v2/blobs/sha256:../../etc/passwd' },
  { method: 'GET', path: '/' },
]
const METRICS: readonly ApiRequest[] = [
  { method: 'GET', path: '/metrics' },
  { method: 'GET', path: '/metrics?x=1' },
  { method: 'POST', path: '/metrics', body: {} },
]

export const DASHBOARD_DOMAIN = 'cluster.test'
const WEBHOOK = `${WEBHOOK_PATH}${'a'.repeat(25)}/${'b'.repeat(25)}`

/** Adds the length prefix of DNS over TCP. */
const withLength = (message: Buffer): Buffer =>
  Buffer.concat([Buffer.from([message.length >> 8, message.length & 255]), message])

const raft = (identity: Identity): PortKind => ({
  transport: 'tls',
  identity,
  from: 'outside',
  cases: ({ nodeId }) =>
    tls(
      undefined,
      fc
        .constantFrom(...raftConversations(nodeId))
        .chain((parts) =>
          fc.oneof({ weight: 1, arbitrary: fc.constant(parts) }, { weight: 4, arbitrary: corruptedParts(parts) }),
        ),
    ),
})
const control = (identity: Identity): PortKind => ({
  transport: 'tls',
  identity,
  from: 'outside',
  cases: () => tls('h2', grpc(identity)),
})
const blobs = (identity: Identity): PortKind => ({
  transport: 'tls',
  identity,
  from: 'outside',
  cases: () => tls(undefined, http(BLOBS)),
})

export const PORTS = {
  'api-socket': { transport: 'tcp', identity: 'local', from: 'outside', cases: () => plain(http(API_REQUESTS)) },
  'api-streams': {
    transport: 'tcp',
    identity: 'local',
    from: 'outside',
    cases: ({ container }) => plain(hijacked(container)),
  },
  'api-tcp': { transport: 'tcp', identity: 'local', from: 'manager', cases: () => plain(http(API_REQUESTS)) },
  'api-tls': { transport: 'tls', identity: 'local', from: 'manager', cases: () => tls(undefined, http(API_REQUESTS)) },
  'api-stranger': {
    transport: 'tls',
    identity: 'stranger',
    from: 'manager',
    cases: () => tls(undefined, http(API_REQUESTS)),
    floods: [...tlsFloods(''), ...httpFloods('', 'GET /info')],
  },
  'users-stranger': {
    transport: 'tls',
    identity: 'stranger',
    from: 'outside',
    cases: () => tls(undefined, http(API_REQUESTS)),
    floods: [...tlsFloods(''), ...httpFloods('', 'GET /info')],
  },
  webhooks: {
    transport: 'tcp',
    identity: 'stranger',
    from: 'outside',
    cases: () => plain(http([{ method: 'POST', path: WEBHOOK, body: {} }])),
    floods: [...TCP_FLOODS, ...httpFloods(undefined, `POST ${WEBHOOK}`)],
  },
  dashboard: {
    transport: 'tls',
    identity: 'stranger',
    from: 'outside',
    cases: () => tls(undefined, http([{ method: 'POST', path: '/login', body: { Code: 'x' } }], DASHBOARD_DOMAIN)),
    floods: [...tlsFloods(''), ...httpFloods('', 'GET /v1.50/info', DASHBOARD_DOMAIN)],
  },
  'control-stranger': { ...control('stranger'), floods: [...STRANGER_GRPC_FLOODS, ...tlsFloods('h2')] },
  'control-worker': { ...control('worker'), floods: WORKER_GRPC_FLOODS },
  'control-manager': control('manager'),
  'manager-socket': { transport: 'tcp', identity: 'local', from: 'manager', cases: () => plain(grpc('local')) },
  'raft-stranger': { ...raft('stranger'), floods: tlsFloods('') },
  'raft-worker': raft('worker'),
  'raft-manager': raft('manager'),
  'blobs-stranger': { ...blobs('stranger'), floods: tlsFloods('') },
  'blobs-worker': blobs('worker'),
  metrics: {
    transport: 'tcp',
    identity: 'local',
    from: 'manager',
    cases: () => plain(http(METRICS)),
    floods: [...TCP_FLOODS, ...httpFloods(undefined, 'GET /metrics')],
  },
  'dns-udp': {
    transport: 'udp',
    identity: 'stranger',
    from: 'container',
    cases: () => plain(asPart(fc.constantFrom(...DNS_QUERIES).chain(corruptedBytes))),
  },
  'dns-tcp': {
    transport: 'tcp',
    identity: 'stranger',
    from: 'container',
    cases: () =>
      plain(
        fc.oneof(
          asPart(
            fc
              .constantFrom(...DNS_QUERIES)
              .chain(corruptedBytes)
              .map(withLength),
          ),
          corruptedParts(DNS_QUERIES.map(withLength)),
        ),
      ),
    floods: DNS_FLOODS,
  },
  vxlan: { transport: 'udp', identity: 'stranger', from: 'outside', cases: () => plain(corruptedParts(VXLAN_FRAMES)) },
} satisfies Readonly<Record<string, PortKind>>

export type PortName = keyof typeof PORTS

export function floodsOf(port: PortName): readonly Flood[] {
  const kind: PortKind = PORTS[port]
  return kind.floods ?? []
}

export function isPortName(name: string): name is PortName {
  return Object.hasOwn(PORTS, name)
}
