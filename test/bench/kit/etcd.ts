/** Runs three members of Debian's etcd 3.4 on loopback, with mutual TLS on every port. */
import { execFileSync, spawn, type ChildProcess } from 'node:child_process'
import { once } from 'node:events'
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { Client, credentials, type ServiceError } from '@grpc/grpc-js'
import protobuf from 'protobufjs/minimal.js'
import { cpuSecondsOf, freePort } from './managers.ts'

const MEMBERS = 3
const START_LIMIT_MS = 60_000
/** Node.js refuses an IP address as the server's name in TLS, and grpc-js would send one. */
const SERVER_NAME = 'etcd.test'
const STRING = 2
const VARINT = 0

interface Member {
  readonly name: string
  readonly client: string
  readonly peer: string
}

export class Etcd implements AsyncDisposable {
  readonly #children: ChildProcess[] = []
  readonly #members: Member[] = []
  readonly #directory: string

  private constructor(directory: string) {
    this.#directory = directory
  }

  static async start(directory: string): Promise<Etcd> {
    const etcd = new Etcd(directory)
    mkdirSync(directory, { recursive: true })
    makeCertificates(directory)
    for (let at = 1; at <= MEMBERS; at += 1) {
      etcd.#members.push({
        name: `e${at}`,
        client: `127.0.0.1:${await freePort()}`,
        peer: `127.0.0.1:${await freePort()}`,
      })
    }
    for (const member of etcd.#members) etcd.#run(member)
    return etcd
  }

  #run({ name, client, peer }: Member): void {
    const place = (file: string): string => join(this.#directory, file)
    const cluster = this.#members.map((member) => `${member.name}=https://${member.peer}`).join()
    const tls = ['trusted-ca-file=ca.pem', 'cert-file=node.pem', 'key-file=node.key']
      .map((option) => option.split('='))
      .flatMap(([option = '', file = '']) => [`--${option}=${place(file)}`, `--peer-${option}=${place(file)}`])
    const flags = [
      ...[`--name=${name}`, `--data-dir=${place(name)}`, '--initial-cluster-state=new', `--initial-cluster=${cluster}`],
      ...[`--listen-client-urls=https://${client}`, `--advertise-client-urls=https://${client}`],
      ...[`--listen-peer-urls=https://${peer}`, `--initial-advertise-peer-urls=https://${peer}`],
      ...[
        ...tls,
        '--client-cert-auth',
        '--peer-client-cert-auth',
        '--logger=zap',
        '--log-level=error',
        `--log-outputs=${place(`${name}.log`)}`,
      ],
    ]
    this.#children.push(spawn('etcd', flags, { stdio: 'ignore' }))
  }

  /** Waits for a leader, and returns a channel to it. */
  async leader(): Promise<Client> {
    const deadline = Date.now() + START_LIMIT_MS
    for (;;) {
      for (const { client } of this.#members) {
        const channel = this.#channel(client)
        if (await leads(channel).catch(() => false)) return channel
        channel.close()
      }
      if (Date.now() > deadline)
        throw new Error(`etcd has no leader: ${readFileSync(join(this.#directory, 'e1.log'), 'utf8').slice(-1_000)}`)
      await sleep(200)
    }
  }

  #channel(address: string): Client {
    const read = (file: string): Buffer => readFileSync(join(this.#directory, file))
    const mutualTls = credentials.createSsl(read('ca.pem'), read('node.key'), read('node.pem'))
    return new Client(address, mutualTls, { 'grpc.ssl_target_name_override': SERVER_NAME })
  }

  cpuSeconds(): number {
    return this.#children.reduce((sum, { pid }) => sum + (pid === undefined ? 0 : cpuSecondsOf(pid)), 0)
  }

  async [Symbol.asyncDispose](): Promise<void> {
    for (const child of this.#children) {
      if (child.exitCode !== null || child.signalCode !== null) continue
      child.kill('SIGKILL')
      await once(child, 'exit')
    }
  }
}

/** Calls etcdserverpb.KV/Put. The request has the fields key (1) and value (2). */
export function put(channel: Client, key: string, value: Uint8Array): Promise<void> {
  const request = protobuf.Writer.create()
    .uint32((1 << 3) | STRING)
    .string(key)
    .uint32((2 << 3) | STRING)
    .bytes(value)
    .finish()
  return call(channel, '/etcdserverpb.KV/Put', request).then(() => undefined)
}

/** Calls etcdserverpb.KV/Put without a key. etcd refuses this before it writes anything. */
export function putNothing(channel: Client): Promise<void> {
  return call(channel, '/etcdserverpb.KV/Put', new Uint8Array(0)).then(() => undefined)
}

/**
 * Returns whether the member is the leader. The reply has the fields header (1), with member id (2), and leader (4).
 */
async function leads(channel: Client): Promise<boolean> {
  const reader = protobuf.Reader.create(await call(channel, '/etcdserverpb.Maintenance/Status', new Uint8Array(0)))
  let self = ''
  let leader = '0'
  while (reader.pos < reader.len) {
    const tag = reader.uint32()
    if (tag === ((1 << 3) | STRING)) self = memberOf(reader.bytes())
    else if (tag === ((4 << 3) | VARINT)) leader = String(reader.uint64())
    else reader.skipType(tag & 7)
  }
  return self === leader
}

function memberOf(header: Uint8Array): string {
  const reader = protobuf.Reader.create(header)
  while (reader.pos < reader.len) {
    const tag = reader.uint32()
    if (tag === ((2 << 3) | VARINT)) return String(reader.uint64())
    reader.skipType(tag & 7)
  }
  return ''
}

function call(channel: Client, path: string, request: Uint8Array): Promise<Buffer> {
  return new Promise((resolve, reject) => {
    const done = (error: ServiceError | null, reply?: Buffer): void =>
      error === null && reply !== undefined ? resolve(reply) : reject(error ?? new Error('no reply'))
    channel.makeUnaryRequest(
      path,
      (bytes: Uint8Array) => Buffer.from(bytes),
      (bytes: Buffer) => bytes,
      request,
      { deadline: new Date(Date.now() + 10_000) },
      done,
    )
  })
}

function makeCertificates(directory: string): void {
  const openssl = (line: string): void =>
    void execFileSync('openssl', line.split(' '), { cwd: directory, stdio: 'pipe' })
  const key = '-newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes'
  openssl(`req -x509 ${key} -keyout ca.key -out ca.pem -subj /CN=bench -days 2`)
  openssl(`req ${key} -keyout node.key -out node.csr -subj /CN=node`)
  const extensions = `subjectAltName=IP:127.0.0.1,DNS:${SERVER_NAME}\nextendedKeyUsage=serverAuth,clientAuth\n`
  writeFileSync(join(directory, 'extensions'), extensions)
  openssl('x509 -req -in node.csr -CA ca.pem -CAkey ca.key -CAcreateserial -out node.pem -days 2 -extfile extensions')
}
