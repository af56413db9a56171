/** A certificate authority (Pebble), and the name server (Knot) of the zone `example.org`, which the authority asks. */
import { execFileSync, spawn, type ChildProcess } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { eventually, runCommand } from './cluster.ts'

const TSIG_SECRET = Buffer.from('the key that may update the zone').toString('base64')
export const TSIG_KEY = `hmac-sha256:essaim:${TSIG_SECRET}`
export const BINDING = {
  keyId: 'customer-1',
  key: Buffer.from('the key of the external account?').toString('base64url'),
}
export const PEBBLE_PORT = 14000
const MANAGEMENT_PORT = 15000

export interface PebbleOptions {
  /** Both servers listen here. */
  readonly address: string
  /** Lines of the zone file. */
  readonly records: readonly string[]
  readonly requireBinding?: boolean
  /** Returns the command that runs a command in the servers' network namespace. */
  readonly enter?: (command: readonly string[]) => readonly string[]
}

/** Returns a key and a self-signed certificate as PEM. @param names such as `DNS:example.org,IP:127.0.0.1` */
export function selfSigned(names: string, { days = 30, key = 'ec' } = {}): string {
  const curve = key === 'ec' ? '-pkeyopt ec_paramgen_curve:P-256 ' : ''
  const options = `-newkey ${key} ${curve}-days ${days} -subj /CN=own -addext subjectAltName=${names}`
  return execFileSync('openssl', `req -x509 -nodes -keyout - ${options}`.split(' '), {
    encoding: 'utf8',
    stdio: 'pipe',
  })
}

export class Pebble implements AsyncDisposable {
  readonly directory = mkdtempSync(join(tmpdir(), 'pebble-'))
  /** The TLS key and certificate of the authority's API. */
  readonly tlsPem: string
  /** The same certificate without the key. */
  readonly caFile = join(this.directory, 'ca.pem')
  /** The root of the certificates that the authority issues. Each start has another. */
  readonly rootFile = join(this.directory, 'root.pem')
  readonly #options: PebbleOptions
  #authority: ChildProcess | undefined
  #nameServer: ChildProcess | undefined
  /** Output of both servers. */
  log = ''

  constructor(options: PebbleOptions) {
    this.#options = options
    this.tlsPem = selfSigned(`IP:${options.address}`)
    writeFileSync(this.caFile, this.tlsPem.slice(this.tlsPem.indexOf('-----BEGIN CERTIFICATE')))
  }

  get directoryUrl(): string {
    return `https://${this.#options.address}:${PEBBLE_PORT}/dir`
  }

  get caPem(): string {
    return readFileSync(this.caFile, 'utf8')
  }

  /** Number of certificates issued. */
  get issued(): number {
    return this.log.match(/Issued certificate serial/g)?.length ?? 0
  }

  /** Starts the authority, or starts it again without its accounts and orders. */
  async start(): Promise<void> {
    const { address, requireBinding = false } = this.#options
    await end(this.#authority)
    this.#nameServer ??= this.#spawn('knotd', '--config', this.#nameServerConfiguration())
    const tls = this.#write('tls.pem', this.tlsPem)
    const pebble = {
      listenAddress: `${address}:${PEBBLE_PORT}`,
      managementListenAddress: `${address}:${MANAGEMENT_PORT}`,
      certificate: tls,
      privateKey: tls,
      httpPort: 80,
      tlsPort: 443,
      certificateValidityPeriod: 90 * 86_400,
      domainBlocklist: ['blocked.test'],
      externalAccountBindingRequired: requireBinding,
      externalAccountMACKeys: { [BINDING.keyId]: BINDING.key },
    }
    const configuration = this.#write('pebble.json', JSON.stringify({ pebble }))
    this.#authority = this.#spawn('pebble', '-strict', '-config', configuration, '-dnsserver', `${address}:53`)
    await eventually(
      'the servers to start',
      async () => /server started/.test(this.log) && /Listening on/.test(this.log),
    )
    const download = this.#entered([
      'curl',
      '-fs',
      '--cacert',
      this.caFile,
      '-o',
      this.rootFile,
      `https://${address}:${MANAGEMENT_PORT}/roots/0`,
    ])
    await eventually('the root of Pebble', async () => (await runCommand(...download)).status === 0)
  }

  /** While the name server is paused, no validation ends. */
  pauseNameServer(paused: boolean): void {
    this.#nameServer?.kill(paused ? 'SIGSTOP' : 'SIGCONT')
  }

  #nameServerConfiguration(): string {
    const { address, records } = this.#options
    const zone = ['$TTL 1', '@ SOA ns admin 1 60 60 60 1', '@ NS ns', `ns A ${address}`, ...records, '']
    return this.#write(
      'knot.conf',
      `server:
  listen: ${address}@53
  rundir: ${this.directory}
log:
  - target: stdout
    any: info
database:
  storage: ${this.directory}
key:
  - id: essaim
    algorithm: hmac-sha256
    secret: ${TSIG_SECRET}
acl:
  - id: updates
    key: essaim
    action: update
zone:
  - domain: example.org
    file: ${this.#write('zone', zone.join('\n'))}
    acl: updates
`,
    )
  }

  #write(name: string, text: string): string {
    writeFileSync(join(this.directory, name), text)
    return join(this.directory, name)
  }

  #entered(command: readonly string[]): [string, string[]] {
    const [file = '', ...args] = this.#options.enter?.(command) ?? command
    return [file, args]
  }

  #spawn(...command: readonly string[]): ChildProcess {
    const child = spawn(...this.#entered(command), {
      env: { PATH: process.env['PATH'], PEBBLE_VA_NOSLEEP: '1', PEBBLE_AUTHZREUSE: '0' },
    })
    for (const output of [child.stdout, child.stderr])
      output.on('data', (chunk: Buffer) => (this.log += chunk.toString()))
    return child
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await Promise.all([end(this.#authority), end(this.#nameServer)])
    rmSync(this.directory, { recursive: true, force: true })
  }
}

async function end(child: ChildProcess | undefined): Promise<void> {
  if (child?.kill('SIGKILL')) await once(child, 'exit')
}
