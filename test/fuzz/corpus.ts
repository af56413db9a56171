/** Valid messages for each kind of port. They are made with the product's encoders, so that they stay up to date. */
import { AgentFrame, HeartbeatRequest } from '../../proto/gen/dispatcher.ts'
import { IssueCertificateRequest } from '../../proto/gen/ca.ts'
import { CreateServiceRequest } from '../../proto/gen/control.ts'
import { SnapshotFrame } from '../../proto/gen/raft.ts'
import { message, type Message } from '../../src/manager/raft/core/index.ts'
import { encodeHello } from '../../src/manager/raft/transport/link.ts'
import { encodeFrames, framed, toWire } from '../../src/manager/raft/transport/wire.ts'
import { ruledPaths } from '../../src/shared/peer/authorisation.ts'
import type { Json } from './mutations.ts'

/**
 * Calls with which a manager may change the cluster itself. They are not sent with a manager's certificate. All other
 * calls are either refused, or only create services and networks with odd names.
 */
const MANAGER_ONLY_CALLS = new Set([
  'Control/UpdateCluster',
  'Control/UpdateNode',
  'Control/RemoveNode',
  // An empty message switches these features off, and closes their ports.
  'Control/UpdateHttp',
  'Control/UpdateApi',
  'Control/UpdateDashboard',
  'Membership/Join',
  'Membership/Leave',
  'LocalManager/Stop',
  'LocalManager/Leave',
  'LocalManager/Unlock',
  'LocalManager/GetUnlockKey',
  'LocalManager/RenewCertificate',
  'CA/IssueCertificate',
  'DispatcherRelay/Relay',
])

export type Identity = 'stranger' | 'worker' | 'manager' | 'local'

export function callsOf(identity: Identity): readonly string[] {
  const mayDoHarm = identity === 'manager' || identity === 'local'
  return [
    ...ruledPaths().filter((path) => !mayDoHarm || !MANAGER_ONLY_CALLS.has(path.replace('/essaim.v1.', ''))),
    '/essaim.v1.Control/NoSuchCall',
    '/',
    '',
  ]
}

/** Non-empty messages, which are sent to any call. */
export const MESSAGES: readonly Buffer[] = [
  IssueCertificateRequest.encode(
    IssueCertificateRequest.fromPartial({
      csrPem: '-----BEGIN CERTIFICATE REQUEST-----\nMIIB\n-----END CERTIFICATE REQUEST-----\n',
      token: 'SWMTKN-1-x-y',
    }),
  ).finish(),
  AgentFrame.encode(AgentFrame.fromPartial({})).finish(),
  HeartbeatRequest.encode(HeartbeatRequest.fromPartial({})).finish(),
  CreateServiceRequest.encode(
    CreateServiceRequest.fromPartial({ spec: { annotations: { name: 'fuzz', labels: {} } } }),
  ).finish(),
].map((bytes) => Buffer.from(bytes))

/** The Raft id that the hostile manager claims. No member has it. */
const SELF = 77

function said(type: Message['type'], fields: Parameters<typeof message>[2] = {}): Buffer {
  return Buffer.concat(
    encodeFrames([message(type, 1, { from: SELF, term: 3, ...fields })]).map((bytes) => Buffer.from(bytes)),
  )
}

/** Returns sequences of a hello and further messages for member 1 of the cluster. */
export function raftConversations(nodeId: string): readonly (readonly Buffer[])[] {
  const hello = (purpose: string): Buffer =>
    Buffer.from(framed(encodeHello({ raftId: SELF, nodeId, address: '192.0.2.1:2377', raftPort: 7946 }, 1, purpose, 0)))
  const entries = [{ index: 9, term: 3, type: 'normal' as const, data: Buffer.from('not a change of the store') }]
  const snapshot = {
    index: 1_000,
    term: 3,
    members: [{ raftId: SELF, nodeId, address: '192.0.2.1:2377', raftPort: 7946, learner: false }],
  }
  const part = (frame: Partial<SnapshotFrame>): Buffer =>
    Buffer.from(framed(SnapshotFrame.encode(SnapshotFrame.fromPartial(frame)).finish()))
  const offer = part({ message: toWire(message('snapshot', 1, { from: SELF, term: 3, snapshot })) })
  return [
    [
      hello('messages'),
      said('vote', { index: 99, logTerm: 2, context: 1 }),
      said('pre-vote', { index: 99, logTerm: 2 }),
    ],
    [hello('messages'), said('append', { index: 8, logTerm: 2, commit: 8, entries }), said('heartbeat', { commit: 9 })],
    [
      hello('messages'),
      said('append-response', { index: 8 }),
      said('heartbeat-response', { context: 1 }),
      said('vote-response'),
    ],
    [
      hello('messages'),
      said('read-index', { context: 7 }),
      said('transfer-leader'),
      said('timeout-now'),
      said('read-index-response', { context: 7, index: 3 }),
    ],
    [hello('snapshot'), offer, part({ chunk: Buffer.from('part'), offset: 0 }), part({ offset: 4, last: true })],
  ]
}

export interface ApiRequest {
  readonly method: string
  readonly path: string
  readonly body?: Json
}

const SERVICE = {
  Name: 'fuzz',
  Labels: { a: 'b' },
  TaskTemplate: {
    ContainerSpec: {
      Image: 'fuzz:1',
      Args: ['true'],
      Env: ['A=b'],
      Mounts: [{ Type: 'volume', Source: 'v', Target: '/v' }],
      Healthcheck: { Test: ['NONE'], Interval: 1_000_000_000 },
      DNSConfig: { Nameservers: ['192.0.2.1'] },
    },
    Resources: {
      Limits: { MemoryBytes: 10_000_000, NanoCPUs: 100_000_000 },
      Reservations: { MemoryBytes: 10_000_000 },
    },
    RestartPolicy: { Condition: 'none', Delay: 1_000_000_000, MaxAttempts: 1, Window: 0 },
    Placement: {
      Constraints: ['node.role==nowhere'],
      Preferences: [{ Spread: { SpreadDescriptor: 'node.labels.a' } }],
    },
    Networks: [{ Target: 'net', Aliases: ['x'] }],
    LogDriver: { Name: 'json-file', Options: { 'max-size': '1m' } },
    ForceUpdate: 0,
  },
  Mode: { Replicated: { Replicas: 0 } },
  UpdateConfig: { Parallelism: 1, Delay: 1, FailureAction: 'pause', MaxFailureRatio: 0.1, Order: 'start-first' },
  EndpointSpec: {
    Mode: 'vip',
    Ports: [{ Protocol: 'tcp', TargetPort: 80, PublishedPort: 30_080, PublishMode: 'ingress' }],
  },
}

const CONTAINER = {
  Image: 'fuzz:1',
  Cmd: ['true'],
  Entrypoint: null,
  Env: ['A=b'],
  Labels: { a: 'b' },
  ExposedPorts: { '80/tcp': {} },
  Healthcheck: { Test: ['CMD', 'true'], Interval: 1_000_000_000, Retries: 3 },
  HostConfig: {
    Memory: 20_000_000,
    NanoCpus: 100_000_000,
    Binds: ['v:/v:ro'],
    PortBindings: { '80/tcp': [{ HostIp: '127.0.0.1', HostPort: '0' }] },
    RestartPolicy: { Name: 'on-failure', MaximumRetryCount: 1 },
    Ulimits: [{ Name: 'nofile', Soft: 10, Hard: 20 }],
    LogConfig: { Type: 'json-file', Config: {} },
    Sysctls: { 'net.ipv4.ip_forward': '1' },
    Tmpfs: { '/t': 'size=1m' },
    Devices: [],
    CapAdd: ['NET_ADMIN'],
    ExtraHosts: ['a:192.0.2.1'],
  },
  NetworkingConfig: { EndpointsConfig: { bridge: { Aliases: ['x'], IPAMConfig: { IPv4Address: '' } } } },
}

/** Requests that do not start, stop or remove anything that the cluster runs. */
export const API_REQUESTS: readonly ApiRequest[] = [
  { method: 'GET', path: '/v1.50/info' },
  { method: 'GET', path: '/v1.50/containers/json?all=1&filters={"label":["a=b"]}&limit=3' },
  { method: 'GET', path: '/v1.50/services?filters={"name":["web"]}&status=true' },
  { method: 'GET', path: '/v1.50/tasks?filters={"desired-state":["running"]}' },
  { method: 'GET', path: '/v1.50/nodes/self' },
  { method: 'GET', path: '/v1.50/events?since=0&until=1&filters={"type":["container"]}' },
  { method: 'GET', path: '/v1.50/services/web/logs?stdout=1&tail=3' },
  { method: 'GET', path: '/v1.50/images/json?digests=1' },
  { method: 'GET', path: '/v1.50/system/df?type=volume' },
  { method: 'POST', path: '/v1.50/containers/create?name=fuzz', body: CONTAINER },
  { method: 'POST', path: '/v1.50/services/create', body: SERVICE },
  { method: 'POST', path: '/v1.50/services/web/update?version=1', body: SERVICE },
  {
    method: 'POST',
    path: '/v1.50/networks/create',
    body: {
      Name: 'fuzz',
      Driver: 'bridge',
      Internal: false,
      Attachable: true,
      Options: { a: 'b' },
      IPAM: {
        Driver: 'default',
        Config: [{ Subnet: '10.99.0.0/24', Gateway: '10.99.0.1', IPRange: '10.99.0.128/25' }],
      },
    },
  },
  {
    method: 'POST',
    path: '/v1.50/networks/net/connect',
    body: { Container: 'none', EndpointConfig: { Aliases: ['a'], IPAMConfig: { IPv4Address: '10.0.0.9' } } },
  },
  {
    method: 'POST',
    path: '/v1.50/volumes/create',
    body: { Name: 'fuzz', Driver: 'local', DriverOpts: { type: 'tmpfs' }, Labels: {} },
  },
  { method: 'POST', path: '/v1.50/secrets/create', body: { Name: 'fuzz', Data: 'eA==', Labels: {} } },
  {
    method: 'POST',
    path: '/v1.50/configs/create',
    body: { Name: 'fuzz', Data: 'eA==', Labels: {}, Templating: { Name: 'golang' } },
  },
  {
    method: 'POST',
    path: '/v1.50/containers/none/exec',
    body: { AttachStdin: true, Cmd: ['true'], Env: ['A=b'], DetachKeys: 'ctrl-p' },
  },
  { method: 'POST', path: '/v1.50/exec/none/start', body: { Detach: false, Tty: false, ConsoleSize: [80, 24] } },
  {
    method: 'POST',
    path: '/v1.50/containers/none/update',
    body: { Memory: 10_000_000, RestartPolicy: { Name: 'no' } },
  },
  { method: 'POST', path: '/v1.50/auth', body: { username: 'a', password: 'b', serveraddress: '192.0.2.1:1' } },
  {
    method: 'POST',
    path: '/v1.50/nodes/none/update?version=1',
    body: { Role: 'worker', Availability: 'active', Labels: {} },
  },
  { method: 'POST', path: '/v1.50/build?t=fuzz&remote=', body: {} },
  { method: 'PUT', path: '/v1.50/containers/none/archive?path=/', body: {} },
]

/** Returns GET requests for a container that turn the connection into a stream. */
export function hijackedRequests(container: string): readonly string[] {
  const upgrade = 'Host: x\r\nConnection: Upgrade\r\nUpgrade: tcp\r\n'
  const webSocket =
    'Host: x\r\nConnection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\nSec-WebSocket-Version: 13\r\n'
  return [
    `POST /v1.50/containers/${container}/attach?stream=1&stdin=1&stdout=1&stderr=1 HTTP/1.1\r\n${upgrade}Content-Length: 0\r\n\r\n`,
    `POST /v1.50/containers/${container}/attach?stream=1&stdin=1&stdout=1&logs=1 HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n`,
    `GET /v1.50/containers/${container}/attach/ws?stream=1&stdin=1&stdout=1 HTTP/1.1\r\n${webSocket}\r\n`,
    `POST /v1.50/exec/none/start HTTP/1.1\r\n${upgrade}Content-Type: application/json\r\nContent-Length: 28\r\n\r\n{"Detach":false,"Tty":false}`,
    `POST /v1.50/session HTTP/1.1\r\nHost: x\r\nConnection: Upgrade\r\nUpgrade: h2c\r\n\r\n`,
  ]
}

/**
 * Client frames of RFC 6455: text, binary, ping, close, a length of 2^63 bytes, no mask, and a continuation without a
 * start.
 */
export const WEB_SOCKET_FRAMES: readonly Buffer[] = [
  Buffer.from([0x81, 0x83, 1, 2, 3, 4, 0x60, 0x60, 0x60]),
  Buffer.from([0x82, 0x81, 0, 0, 0, 0, 10]),
  Buffer.from([0x89, 0x80, 0, 0, 0, 0]),
  Buffer.from([0x88, 0x82, 0, 0, 0, 0, 3, 0xe8]),
  Buffer.from([0x82, 0xff, 0x7f, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0, 0, 0, 0]),
  Buffer.from([0x81, 0x01, 0x61]),
  Buffer.from([0x80, 0x81, 0, 0, 0, 0, 1]),
]

/** An A query for `web`, a query with a compression pointer to itself, and a query with many questions. */
export const DNS_QUERIES: readonly Buffer[] = [
  Buffer.from('123401000001000000000000037765620000010001', 'hex'),
  Buffer.from('12340100000100000000000003777777076578616d706c6503636f6d00001c0001', 'hex'),
  Buffer.from('123401000001000000000000c00c00010001', 'hex'),
  Buffer.from('12340100ffff000000000000037765620000010001', 'hex'),
  Buffer.from('1234010000010000000000010377656200000100010000291000000000000000', 'hex'),
]

/** VXLAN packets (RFC 7348) for the first overlay network, with an ARP request and with IPv4. */
export const VXLAN_FRAMES: readonly Buffer[] = [
  Buffer.from(
    '0800000000100100ffffffffffff02420a00000108060001080006040001' + '02420a0000010a0000010000000000000a000002',
    'hex',
  ),
  Buffer.from(
    '080000000010000002420a00000202420a00000108004500001c00000000400126de0a0000010a0000020800f7ff00000000',
    'hex',
  ),
]

/** The first record of a TLS 1.3 client, as OpenSSL sends it. */
export const CLIENT_HELLO = Buffer.from(
  '16030100ca010000c60303' +
    '11'.repeat(32) +
    '20' +
    '22'.repeat(32) +
    '0008130213031301' +
    '00ff' +
    '01000075' +
    '000b000403000102' +
    '000a000c000a001d0017001e00190018' +
    '00230000' +
    '0010000500030268' +
    '32' +
    '00160000' +
    '00170000' +
    '000d001e001c040305030603080708080809080a080b080408050806040105010601' +
    '002b0003020304' +
    '002d00020101' +
    '00330026' +
    '0024001d0020' +
    '33'.repeat(32),
  'hex',
)
