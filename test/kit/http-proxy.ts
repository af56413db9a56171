/** A node's HTTP proxy with the real HAProxy, without a cluster. Its tasks are servers on loopback addresses. */
import { execFileSync } from 'node:child_process'
import { mkdtempSync, readdirSync, readFileSync, rmSync } from 'node:fs'
import { request as plainRequest, type IncomingHttpHeaders } from 'node:http'
import { request as tlsRequest, type RequestOptions } from 'node:https'
import { connect } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { buffer } from 'node:stream/consumers'
import { HttpService, type HttpCertificate } from '../../proto/gen/dispatcher.ts'
import { systemClock } from '../../src/shared/base/clock.ts'
import { Faults } from '../../src/shared/base/faults.ts'
import { silentLogger } from '../../src/shared/base/logger.ts'
import { mountMemory } from '../../src/engine/files/volumes.ts'
import type { HttpAssignment } from '../../src/ingress/contract.ts'
import { HttpProxy } from '../../src/ingress/index.ts'
import { detachMount } from '../../src/runtime/container/index.ts'

export const TASK_PORT = 8_000

export interface TestService extends HttpService {
  readonly addresses: readonly string[]
  /** The version of the task at each address. */
  readonly versions?: readonly string[]
}

/** Returns a service with a router for `<name>.test`. The keys of `labels` follow `traefik.http.`. */
export function routed(
  name: string,
  labels: Record<string, string> = {},
  more: Partial<TestService> = {},
): TestService {
  const entries = Object.entries({ [`routers.${name}.rule`]: `Host(\`${name}.test\`)`, ...labels })
  const full = Object.fromEntries(entries.map(([key, value]) => [`traefik.http.${key}`, value]))
  return {
    ...HttpService.create({ id: name, name, labels: full, ports: [TASK_PORT] }),
    addresses: ['127.0.0.2'],
    ...more,
  }
}

export class TestProxy implements AsyncDisposable {
  readonly directory = mkdtempSync(join(tmpdir(), 'proxy-'))
  /** What the proxy has logged as a warning. */
  readonly warnings: unknown[] = []
  readonly faults = new Faults({ clock: systemClock(), logger: silentLogger })
  readonly #memoryBytes: number
  proxy: HttpProxy

  /** The memory sets the limits. By default, they leave room for tests that send all requests from one address. */
  constructor({ memoryBytes = 8 * 2 ** 30 } = {}) {
    this.#memoryBytes = memoryBytes
    this.proxy = this.#create()
  }

  #create(): HttpProxy {
    return new HttpProxy(
      {
        clock: systemClock(),
        logger: { ...silentLogger, warn: (facts: unknown) => void this.warnings.push(facts) },
        faults: this.faults,
        engine: { list: async () => [], events: () => () => undefined },
        memory: { mount: mountMemory, unmount: detachMount },
        memoryBytes: this.#memoryBytes,
        imageLabels: () => ({}),
        triggerWebhook: () => Promise.reject(new Error('there is no manager')),
        isOverlay: () => false,
        domainsChanged: () => undefined,
      },
      { dataRoot: this.directory, execRoot: this.directory },
    )
  }

  serve(services: readonly TestService[], more: Partial<HttpAssignment> = {}): Promise<void> {
    return this.proxy.assign({
      listeners: { httpPort: 80, httpsPort: 443, trustedProxies: [], redirectsToHttps: false },
      endpoints: new Map(
        services.map(({ id, addresses, versions }) => [
          id,
          addresses.map((address, at) => ({ name: id, address, taskId: `${id}@${address}`, version: versions?.[at] })),
        ]),
      ),
      services,
      certificates: [],
      challenges: [],
      ...more,
    })
  }

  /** Does what a restart of essaimd does. */
  async restart(): Promise<void> {
    await this.proxy.stop({ withMachine: false })
    this.proxy = this.#create()
  }

  /** The pid of the newest process of HAProxy. */
  get pid(): number {
    const files = readdirSync(join(this.directory, 'http')).filter((file) => file.endsWith('.pid'))
    const newest = files.sort((a, b) => parseInt(b) - parseInt(a))[0]
    return newest === undefined ? 0 : Number(readFileSync(join(this.directory, 'http', newest), 'utf8'))
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.proxy.stop({ withMachine: true })
    rmSync(this.directory, { recursive: true })
  }
}

export interface ProxyResponse {
  readonly status: number
  readonly headers: IncomingHttpHeaders
  readonly body: string
}

/** Sends a request to 127.0.0.1, with the host and the path of the URL exactly as they are written. */
export function visit(
  url: string,
  options: Omit<RequestOptions, 'headers'> & { headers?: IncomingHttpHeaders } = {},
  body?: Buffer,
): Promise<ProxyResponse> {
  const [, scheme, host, path] = /^(\w+):\/\/([^/]+)(.*)$/.exec(url)!
  const all = { host: '127.0.0.1', path, agent: false, rejectUnauthorized: false, ...options }
  return new Promise((resolve, reject) => {
    const call = (scheme === 'https' ? tlsRequest : plainRequest)({ ...all, headers: { host, ...options.headers } })
    call.on('error', reject).on('response', (response) => {
      const { statusCode: status = 0, headers } = response
      buffer(response).then((content) => resolve({ status, headers, body: content.toString() }), reject)
    })
    call.end(body)
  })
}

/** Sends `<method> <target>` and header lines that Node.js's client might refuse or repair, over HTTP/1.0. */
export async function sendRaw(start: string, headers: string): Promise<Omit<ProxyResponse, 'headers'>> {
  const socket = connect(80, '127.0.0.1')
  socket.write(`${start} HTTP/1.0\r\n${headers}\r\n\r\n`)
  const [, status, body = ''] = /^\S+ (\d+).*?\r\n\r\n(.*)/s.exec(String(await buffer(socket))) ?? []
  return { status: Number(status), body }
}

/** Creates a certificate that is its own authority. */
export function certificateFor(domain: string): HttpCertificate {
  const command = 'req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout - -subj /CN=test -addext'
  const pem = execFileSync('openssl', [...command.split(' '), `subjectAltName=DNS:${domain}`], { stdio: 'pipe' })
  const [keyPem = '', chainPem = ''] = pem.toString().split(/(?=-----BEGIN CERTIFICATE)/)
  return { id: domain, domains: [domain], keyPem, chainPem }
}
