/** Reads the settings and the certificates from Traefik's running container, and gives them to Essaim's ingress. */
import { X509Certificate, hash } from 'node:crypto'
import { posix } from 'node:path'
import type { HttpEnableRequest, HttpImportReply } from '../../../shared/api-types/http.ts'
import { EssaimError, failedPrecondition, messageOf } from '../../../shared/base/errors.ts'
import { listed } from '../../../shared/compose/merge.ts'
import { parseLabels, parseText, tree } from '../../../shared/compose/values.ts'
import type { EngineClient } from '../../client.ts'
import { combine, readTraefikService, readTraefikText, type Values } from '../../traefik-files.ts'
import type { Waiting } from '../calls.ts'
import { run } from '../transfer/helpers.ts'
import { containerOf, type OldService } from '../model.ts'
import type { DockerSource } from './source.ts'

export interface OldTraefik {
  readonly values: Values
  /** Each with its key, as PEM. A temporary one is from an authority, which will give the cluster its own. */
  readonly certificates: readonly { readonly pem: string; readonly isTemporary: boolean }[]
  readonly enable: HttpEnableRequest
}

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
  const sh = async (script: string, ...args: readonly string[]): Promise<string> =>
    String(await run({ client: source.engine(node), id: container.Id }, ['sh', '-ec', script, 'sh', ...args], waiting))
  const read = async (path: string): Promise<Values> => readTraefikText(path, await sh('cat -- "$1"', path))
  const { Entrypoint, Cmd, Env } = container.Config
  const image = containerOf(spec).Image ?? ''
  const labels = { ...container.Config.Labels, ...spec.Labels }
  const ofCommand = readTraefikService({
    image,
    command: [...(Entrypoint ?? []), ...(Cmd ?? [])],
    environment: parseLabels(Env),
    labels,
  })
  const file = await sh(
    'for file; do if [ -f "$file" ]; then printf %s "$file"; break; fi; done',
    ofCommand['configfile'] ?? '',
    ...STATIC_FILES,
  )
  // With a file, Traefik ignores its flags.
  const fixed =
    file === ''
      ? ofCommand
      : { ...readTraefikService({ image, command: [], environment: {}, labels }), ...(await read(file)) }
  const folder = fixed['providers.file.directory']
  const single = fixed['providers.file.filename']
  const found = folder
    ? (await sh('find -L "$1" -type f', folder)).split('\n').filter((each) => /\.(toml|ya?ml)$/.test(each))
    : listed(single).map(String)
  const parts = [fixed]
  for (const path of found) parts.push(await read(path))
  const certificates = await readCertificates(parts, (path) => sh('[ ! -e "$1" ] || cat -- "$1"', path))
  const entries = parts.flatMap(Object.entries<string>).filter(([key]) => !CERTIFICATE_FILE.test(key))
  const setting = (key: string): string | undefined => entries.find(([each]) => each.endsWith(`.acme.${key}`))?.[1]
  const Email = setting('email')
  const AcmeDirectory = setting('caserver')
  // The import would warn about these, although they are taken care of.
  const isOrdered = Email !== undefined && !entries.some(([key]) => key.includes('.acme.dnschallenge'))
  const rest = entries.filter(
    ([key]) => !key.startsWith('providers.file.') && !(isOrdered && key.startsWith('certificatesresolvers.')),
  )
  return {
    values: combine(name, rest),
    certificates,
    enable: { ...(Email && { Email }), ...(AcmeDirectory && { AcmeDirectory }) },
  }
}

const CERTIFICATE_FILE = /^tls\.(certificates\[\d+\]|stores\..*\.defaultcertificate)\./

async function readCertificates(
  parts: readonly Values[],
  read: (path: string) => Promise<string>,
): Promise<OldTraefik['certificates']> {
  const certificates = []
  for (const values of parts) {
    const resolvers = new Set(
      Object.keys(values).flatMap((key) => /^certificatesresolvers\.[^.]+\.acme\b/.exec(key)?.[0] ?? []),
    )
    for (const path of new Set([...resolvers].map((prefix) => values[`${prefix}.storage`] ?? 'acme.json')))
      certificates.push(...parseAcmeStore(path, await read(path)).map((pem) => ({ pem, isTemporary: true })))
    for (const [key, path] of Object.entries(values).filter(
      ([each]) => CERTIFICATE_FILE.test(each) && each.endsWith('.certfile'),
    )) {
      // Each may be a path, or the content itself.
      const texts = [path, values[key.replace(/certfile$/, 'keyfile')] ?? ''].map(async (each) =>
        each.includes('-----') ? each : read(each),
      )
      certificates.push({ pem: (await Promise.all(texts)).join('\n'), isTemporary: false })
    }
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

/** Returns warnings for what does not work in Essaim. */
export async function importTraefik(
  target: EngineClient,
  { values, certificates }: OldTraefik,
  nowMs: number,
): Promise<readonly string[]> {
  const { Items, Skipped } = await target.json<HttpImportReply>('POST', '/http/import', { body: { Values: values } })
  const warnings = Items.flatMap(({ Name, Problem, Warnings }) =>
    [...(Problem === '' ? [] : [`its routes answer 503: ${Problem}`]), ...Warnings].map((text) => `${Name}: ${text}`),
  )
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
  return [...warnings, ...Skipped]
}
