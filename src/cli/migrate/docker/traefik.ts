/** Reads the settings and the certificates from Traefik's running container, and gives them to Essaim's ingress. */
import { X509Certificate, hash } from 'node:crypto'
import { posix } from 'node:path'
import type { HttpEnableRequest } from '../../../shared/api-types/http.ts'
import { EssaimError, failedPrecondition, messageOf } from '../../../shared/base/errors.ts'
import { listed } from '../../../shared/compose/merge.ts'
import { parseLabels, parseText, tree } from '../../../shared/compose/values.ts'
import type { EngineClient } from '../../client.ts'
import { combine, readTraefikService, readTraefikText, type TraefikService, type Values } from '../../traefik-files.ts'
import type { Waiting } from '../calls.ts'
import { containerOf, type OldService } from '../model.ts'
import { run } from '../transfer/shell.ts'
import type { DockerSource } from './source.ts'

export interface OldTraefik {
  /** The name of Traefik's service. */
  readonly name: string
  readonly values: Values
  readonly certificates: readonly OldCertificate[]
  readonly enable: HttpEnableRequest
}

interface OldCertificate {
  /** The certificate and its key. */
  readonly pem: string
  /** It is from an authority, which will give the cluster its own. */
  readonly isTemporary: boolean
}

/** Runs a script in Traefik's container, and returns its output. */
type RunScript = (script: string, ...args: readonly string[]) => Promise<string>

const FIND_FIRST_FILE = 'for file; do if [ -f "$file" ]; then printf %s "$file"; break; fi; done'
const READ_IF_PRESENT = '[ ! -e "$1" ] || cat -- "$1"'
const CERTIFICATE_FILE = /^tls\.(certificates\[\d+\]|stores\..*\.defaultcertificate)\./

/** Where Traefik looks for its static configuration. */
const STATIC_FILES = ['/etc/traefik/traefik', 'traefik'].flatMap((base) =>
  ['toml', 'yaml', 'yml'].map((type) => `${base}.${type}`),
)

/** @throws failed-precondition `migrate-program`, `migrate-traefik`; invalid-argument `traefik-file` */
export async function readTraefik(
  source: DockerSource,
  { name, spec, tasks }: OldService,
  waiting: Waiting,
): Promise<OldTraefik> {
  const { node = '', container } = tasks.find(({ isRunning }) => isRunning) ?? {}
  if (container === undefined) throw failedPrecondition('migrate-traefik', `${name} has no running task`)
  const shell = { client: source.engine(node), id: container.Id }
  const sh: RunScript = async (script, ...args) =>
    String(await run(shell, ['sh', '-ec', script, 'sh', ...args], waiting))
  const { Entrypoint, Cmd, Env, Labels } = container.Config
  const staticValues = await readStatic(sh, {
    image: containerOf(spec).Image ?? '',
    command: [...(Entrypoint ?? []), ...(Cmd ?? [])],
    environment: parseLabels(Env),
    labels: { ...Labels, ...spec.Labels },
  })
  const configurations = [staticValues]
  for (const path of await listDynamicFiles(sh, staticValues)) configurations.push(await readConfiguration(sh, path))

  const certificates = await readAcmeCertificates(sh, staticValues)
  for (const values of configurations) certificates.push(...(await readOwnCertificates(sh, values)))
  const enable = toEnableRequest(staticValues)
  const hasDnsChallenge = Object.keys(staticValues).some((key) => key.includes('.acme.dnschallenge'))
  const replacesResolvers = enable.Email !== undefined && !hasDnsChallenge
  // The import would warn about these keys, although they are taken care of.
  const isHandled = (key: string): boolean =>
    CERTIFICATE_FILE.test(key) ||
    key.startsWith('providers.file.') ||
    (replacesResolvers && key.startsWith('certificatesresolvers.'))
  const entries = configurations.flatMap(Object.entries<string>).filter(([key]) => !isHandled(key))
  return { name, values: combine(name, entries), certificates, enable }
}

async function readStatic(sh: RunScript, service: TraefikService): Promise<Values> {
  const ofFlags = readTraefikService(service)
  const file = await sh(FIND_FIRST_FILE, ofFlags['configfile'] ?? '', ...STATIC_FILES)
  if (file === '') return ofFlags
  // With a file, Traefik ignores its flags and variables.
  const ofLabels = readTraefikService({ ...service, command: [], environment: {} })
  return { ...ofLabels, ...(await readConfiguration(sh, file)) }
}

async function listDynamicFiles(sh: RunScript, values: Values): Promise<readonly string[]> {
  const { 'providers.file.directory': directory, 'providers.file.filename': file } = values
  if (!directory) return file ? [file] : []
  const paths = await sh('find -L "$1" -type f', directory)
  return paths.split('\n').filter((path) => /\.(toml|ya?ml)$/.test(path))
}

async function readConfiguration(sh: RunScript, path: string): Promise<Values> {
  return readTraefikText(path, await sh('cat -- "$1"', path))
}

function toEnableRequest(values: Values): HttpEnableRequest {
  const findSetting = (name: string): string | undefined =>
    Object.entries(values).find(([key]) => key.endsWith(`.acme.${name}`))?.[1]
  const Email = findSetting('email')
  const AcmeDirectory = findSetting('caserver')
  return { ...(Email && { Email }), ...(AcmeDirectory && { AcmeDirectory }) }
}

async function readAcmeCertificates(sh: RunScript, values: Values): Promise<OldCertificate[]> {
  const resolvers = Object.keys(values).flatMap((key) => /^certificatesresolvers\.[^.]+\.acme\b/.exec(key)?.[0] ?? [])
  const stores = new Set(resolvers.map((resolver) => values[`${resolver}.storage`] ?? 'acme.json'))
  const pems: string[] = []
  for (const path of stores) pems.push(...parseAcmeStore(path, await sh(READ_IF_PRESENT, path)))
  return pems.map((pem) => ({ pem, isTemporary: true }))
}

async function readOwnCertificates(sh: RunScript, values: Values): Promise<readonly OldCertificate[]> {
  const read = async (pathOrPem = ''): Promise<string> =>
    pathOrPem.includes('-----') ? pathOrPem : sh(READ_IF_PRESENT, pathOrPem)
  const certificates: OldCertificate[] = []
  for (const key of Object.keys(values)) {
    if (!CERTIFICATE_FILE.test(key) || !key.endsWith('.certfile')) continue
    const certificate = await read(values[key])
    const privateKey = await read(values[key.replace(/certfile$/, 'keyfile')])
    certificates.push({ pem: `${certificate}\n${privateKey}`, isTemporary: false })
  }
  return certificates
}

/** Reads `acme.json` of Traefik 2 and 3. */
function parseAcmeStore(path: string, text: string): readonly string[] {
  const decode = (value: unknown): string => Buffer.from(parseText(value) ?? '', 'base64').toString()
  try {
    return Object.values(tree(JSON.parse(text || '{}')))
      .flatMap((resolver) => listed(tree(resolver)['Certificates']).map(tree))
      .map(({ certificate, key }) => `${decode(certificate)}\n${decode(key)}`)
  } catch {
    // The parser's message would quote keys.
    throw failedPrecondition('migrate-traefik', `${posix.basename(path)} is not valid JSON`)
  }
}

/** Returns a warning for each certificate that the cluster refuses. The plan has named all else that does not work. */
export async function importTraefik(
  target: EngineClient,
  { values, certificates }: OldTraefik,
  nowMs: number,
): Promise<readonly string[]> {
  await target.call('POST /http/import', { body: { Values: values } })
  const warnings: string[] = []
  for (const { pem, isTemporary } of certificates) {
    const Name = `traefik-certificate-${hash('sha256', pem).slice(0, 12)}`
    const body = {
      Name,
      Data: Buffer.from(pem).toString('base64'),
      Labels: { 'essaim.certificate': isTemporary ? 'temporary' : 'true' },
    }
    try {
      if (new X509Certificate(pem).validToDate.getTime() > nowMs) await target.json('POST', '/secrets/create', { body })
    } catch (error) {
      if (error instanceof EssaimError && error.class === 'unavailable') throw error
      if (!(error instanceof EssaimError && error.class === 'conflict'))
        warnings.push(`a certificate is left out: ${messageOf(error)}`)
    }
  }
  return warnings
}
