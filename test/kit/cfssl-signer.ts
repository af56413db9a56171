/**
 * An external CA. It serves cfssl's signing protocol over HTTPS, requests a client certificate, and signs with openssl.
 */
import { execFileSync } from 'node:child_process'
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { createServer, type Server } from 'node:https'
import type { AddressInfo } from 'node:net'
import { tmpdir } from 'node:os'
import path from 'node:path'

const CONFIGURATION = `
[ca]
default_ca = signer
[signer]
database = ./index.txt
new_certs_dir = .
rand_serial = yes
unique_subject = no
default_md = sha256
preserve = yes
policy = names
[names]
commonName = supplied
organizationName = optional
organizationalUnitName = optional
`

interface SignRequest {
  readonly certificate_request: string
  readonly hosts?: readonly string[]
  readonly profile?: string
  readonly subject: { readonly CN: string; readonly names?: readonly Readonly<Record<string, string>>[] }
}

export class CfsslSigner implements AsyncDisposable {
  readonly #dir: string
  readonly #server: Server
  /** Bodies of the requests so far. */
  readonly requests: SignRequest[] = []
  /** If set, the CA misbehaves and signs this subject instead of the requested one. */
  subjectInstead: string | undefined
  /** If set, it signs with these extensions, in the syntax of openssl. */
  extensionsInstead: string | undefined

  private constructor(dir: string) {
    this.#dir = dir
    this.#server = createServer(
      { key: this.#read('tls.key'), cert: this.#read('tls.crt') + this.#read('root.crt') },
      (request, response) => {
        const chunks: Buffer[] = []
        request.on('data', (chunk: Buffer) => chunks.push(chunk))
        request.on('end', () => {
          const body = JSON.parse(Buffer.concat(chunks).toString()) as SignRequest
          this.requests.push(body)
          response.setHeader('content-type', 'application/json')
          response.end(
            JSON.stringify({ success: true, result: { certificate: this.#sign(body) }, errors: [], messages: [] }),
          )
        })
      },
    )
  }

  static async start(name: string): Promise<CfsslSigner> {
    const dir = mkdtempSync(path.join(tmpdir(), 'essaim-cfssl-'))
    const openssl = (...args: readonly string[]): void =>
      void execFileSync('openssl', args, { cwd: dir, stdio: 'pipe' })
    openssl(
      'req',
      '-x509',
      '-new',
      '-nodes',
      '-newkey',
      'ec',
      '-pkeyopt',
      'ec_paramgen_curve:P-256',
      '-keyout',
      'root.key',
      '-out',
      'root.crt',
      '-days',
      '3650',
      '-subj',
      `/O=Example/CN=${name}`,
    )
    openssl(
      'req',
      '-new',
      '-nodes',
      '-newkey',
      'ec',
      '-pkeyopt',
      'ec_paramgen_curve:P-256',
      '-keyout',
      'tls.key',
      '-out',
      'tls.csr',
      '-subj',
      '/CN=signer',
    )
    writeFileSync(path.join(dir, 'tls.ext'), 'subjectAltName=IP:127.0.0.1\n')
    openssl(
      'x509',
      '-req',
      '-in',
      'tls.csr',
      '-CA',
      'root.crt',
      '-CAkey',
      'root.key',
      '-CAcreateserial',
      '-days',
      '365',
      '-extfile',
      'tls.ext',
      '-out',
      'tls.crt',
    )
    const signer = new CfsslSigner(dir)
    await new Promise<void>((resolve) => signer.#server.listen(0, '127.0.0.1', resolve))
    return signer
  }

  get url(): string {
    return `https://127.0.0.1:${String((this.#server.address() as AddressInfo).port)}/api/v1/cfssl/sign`
  }

  get rootPem(): string {
    return this.#read('root.crt')
  }

  get rootKeyPem(): string {
    return this.#read('root.key')
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#server.closeAllConnections()
    await new Promise((resolve) => this.#server.close(resolve))
    rmSync(this.#dir, { recursive: true })
  }

  #read(name: string): string {
    return readFileSync(path.join(this.#dir, name), 'utf8')
  }

  #sign(request: SignRequest): string {
    const file = (name: string): string => path.join(this.#dir, name)
    writeFileSync(file('in.csr'), request.certificate_request)
    const isCa = request.profile === 'CA'
    const names = (request.hosts ?? []).map((host) => `DNS:${host}`).join(',')
    const usages = isCa
      ? 'basicConstraints=critical,CA:TRUE\nkeyUsage=critical,keyCertSign,cRLSign\n'
      : `basicConstraints=critical,CA:FALSE\nextendedKeyUsage=serverAuth,clientAuth\nsubjectAltName=${names}\n`
    writeFileSync(
      file('in.ext'),
      `${this.extensionsInstead ?? usages}subjectKeyIdentifier=hash\nauthorityKeyIdentifier=keyid\n`,
    )
    const parts = [
      ...(request.subject.names ?? []).flatMap((each) => Object.entries(each)),
      ['CN', request.subject.CN] as const,
    ]
    const subject = this.subjectInstead ?? `/${parts.map(([key, value]) => `${key}=${value}`).join('/')}`
    writeFileSync(file('ca.cnf'), CONFIGURATION)
    writeFileSync(file('index.txt'), '')
    return execFileSync(
      'openssl',
      [
        'ca',
        '-batch',
        '-notext',
        '-config',
        'ca.cnf',
        '-in',
        'in.csr',
        '-subj',
        subject,
        '-cert',
        'root.crt',
        '-keyfile',
        'root.key',
        '-days',
        '30',
        '-extfile',
        'in.ext',
      ],
      { cwd: this.#dir, stdio: 'pipe' },
    ).toString()
  }
}
