/** Users of a test cluster, who reach its managers from outside the hosts with the files of `essaim user add`. */
import assert from 'node:assert/strict'
import { execFileSync, spawn, type ChildProcess } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import type { IncomingMessage } from 'node:http'
import { request } from 'node:https'
import { connect, createServer, type AddressInfo, type Server } from 'node:net'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { text } from 'node:stream/consumers'
import { DOCKER, PRODUCT, runCommand, type CommandResult, type TestCluster, type TestHost } from './cluster.ts'

export interface ApiResponse {
  readonly status: number
  readonly text: string
  // eslint-disable-next-line @typescript-eslint/no-explicit-any -- tests read many shapes, and fail on a wrong one
  readonly json: any
}

export interface TlsFiles {
  readonly ca: Buffer
  readonly cert: Buffer
  readonly key: Buffer
}

/** Copies connections from a unix socket to a port of a host. */
const RELAY = `const net = require('node:net'), [path, host, port] = process.argv.slice(1)
net.createServer({ allowHalfOpen: true }, (near) => {
  const far = net.connect({ host, port, allowHalfOpen: true, noDelay: true })
  for (const [a, b] of [[near, far], [far, near]]) a.on('error', () => b.destroy()).pipe(b)
}).listen(path, () => console.log('ready'))`

export class TestUsers implements Disposable {
  /** The current directory of scripts. */
  readonly directory = mkdtempSync(join(tmpdir(), 'users-'))
  /** The timeout of each script. */
  timeoutMs = 120_000
  readonly #cluster: TestCluster
  readonly #admin: TestHost
  readonly #ports = new Map<string, Promise<number>>()
  readonly #relays: { readonly child: ChildProcess; readonly server: Server }[] = []

  constructor(cluster: TestCluster, admin: TestHost) {
    this.#cluster = cluster
    this.#admin = admin
  }

  /**
   * Runs a script outside the hosts. Its `docker` and `essaim` use the user's context, or the local socket for `local`.
   */
  try(user: string, script: string): Promise<CommandResult> {
    const PATH = `${PRODUCT}/bin:${dirname(DOCKER)}:${process.env['PATH'] ?? ''}`
    const endpoint = user === 'local' ? `DOCKER_HOST=unix://${this.#admin.socket}` : `DOCKER_CONTEXT=${user}`
    const whole = `cd ${this.directory}\nunset DOCKER_HOST\nexport ${endpoint}\n${script}`
    const [file, ...args] = this.#cluster.network.enterOutside(['sh', '-ec', whole])
    return runCommand(file, args, { env: { PATH, DOCKER_CONFIG: this.directory }, timeoutMs: this.timeoutMs })
  }

  async run(user: string, script: string): Promise<string> {
    const { status, stdout, stderr } = await this.try(user, script)
    assert.equal(status, 0, `${script}: ${stderr}${stdout}`)
    return stdout.trim()
  }

  /**
   * Creates a user, and imports its context under the same name.
   * @param grants options of `essaim stack grant`, for each of its stacks
   */
  async add(name: string, flags: string, grants = ''): Promise<void> {
    const stacks = grants === '' ? [] : (flags.match(/(?<=--stack )\S+/g) ?? [])
    const script = [
      `essaim user add ${name} ${flags}`,
      ...stacks.map((stack) => `essaim stack grant ${stack} ${grants}`),
      `docker context import ${name} ${name}.dockercontext`,
    ]
    await this.run('local', script.join('\n'))
  }

  write(name: string, content: string | Buffer): void {
    writeFileSync(join(this.directory, name), content)
  }

  tls(user: string): TlsFiles {
    const archive = join(this.directory, `${user}.dockercontext`)
    const read = (name: string): Buffer =>
      execFileSync('tar', ['-xO', `tls/docker/${name}.pem`], { input: readFileSync(archive) })
    return { ca: read('ca'), cert: read('cert'), key: read('key') }
  }

  /** Returns a port on 127.0.0.1 that leads to the manager's API for users, or to another of its ports. */
  port(host = this.#admin, target = 2376): Promise<number> {
    const port = this.#ports.get(`${host.name} ${target}`) ?? this.#relay(host, target)
    this.#ports.set(`${host.name} ${target}`, port)
    return port
  }

  client(user: string | Partial<TlsFiles>, host = this.#admin): UserClient {
    return new UserClient(typeof user === 'string' ? this.tls(user) : user, this.port(host))
  }

  async #relay(host: TestHost, target: number): Promise<number> {
    const path = join(this.directory, `${host.name}-${target}.sock`)
    const [file, ...args] = this.#cluster.network.enterOutside([
      process.execPath,
      '-e',
      RELAY,
      path,
      host.address,
      `${target}`,
    ])
    const child = spawn(file, args, { stdio: ['ignore', 'pipe', 'inherit'] })
    const server = createServer({ allowHalfOpen: true, noDelay: true }, (near) => {
      const far = connect({ path, allowHalfOpen: true })
      near.on('error', () => far.destroy()).pipe(far)
      far.on('error', () => near.destroy()).pipe(near)
    })
    this.#relays.push({ child, server })
    await Promise.all([once(child.stdout, 'data'), once(server.listen(0, '127.0.0.1'), 'listening')])
    return (server.address() as AddressInfo).port
  }

  [Symbol.dispose](): void {
    for (const { child, server } of this.#relays) {
      child.kill()
      server.close()
    }
    rmSync(this.directory, { recursive: true, force: true })
  }
}

export class UserClient {
  readonly #tls: Partial<TlsFiles>
  readonly #port: Promise<number>

  constructor(tls: Partial<TlsFiles>, port: Promise<number>) {
    this.#tls = tls
    this.#port = port
  }

  /** Resolves when the headers have arrived. A string or buffer is sent as it is. */
  async open(route: string, body?: unknown, headers: Readonly<Record<string, string>> = {}): Promise<IncomingMessage> {
    const [method, path] = route.split(' ')
    const data =
      body === undefined ? '' : typeof body === 'string' || Buffer.isBuffer(body) ? body : JSON.stringify(body)
    const all = { 'Content-Type': 'application/json', 'Content-Length': Buffer.byteLength(data), ...headers }
    const port = await this.#port
    return new Promise((resolve, reject) => {
      request({ ...this.#tls, host: '127.0.0.1', port, method, path, headers: all }, resolve)
        .on('error', reject)
        .end(data)
    })
  }

  async call(route: string, body?: unknown, headers?: Readonly<Record<string, string>>): Promise<ApiResponse> {
    const response = await this.open(route, body, headers)
    const received = await text(response)
    return {
      status: response.statusCode ?? 0,
      text: received,
      get json(): unknown {
        return JSON.parse(received) as unknown
      },
    }
  }

  /** As `call`, but rejects unless the request succeeds. */
  async ok(route: string, body?: unknown, headers?: Readonly<Record<string, string>>): Promise<ApiResponse> {
    const received = await this.call(route, body, headers)
    assert.ok(received.status < 300, `${route}: ${received.status} ${received.text}`)
    return received
  }
}
