/**
 * Reads and writes Docker's contexts in the client's directory: `contexts/meta/<id>/meta.json` and
 * `contexts/tls/<id>/docker/*.pem`. The id is the SHA-256 of the name.
 *
 * Each client has a current context of its own, so that a login never sends `docker compose up` to production. Docker's
 * is in `config.json`. Ours is in a file beside it, because `docker` drops the fields that it does not know.
 */
import { createHash } from 'node:crypto'
import { existsSync, mkdirSync, readFileSync, readdirSync, renameSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { invalidArgument, notFound, systemErrorCode } from '../../shared/base/errors.ts'
import { readConfigFile, writeConfigFile } from '../config-file.ts'

export interface ContextMeta {
  readonly Name: string
  readonly Metadata: {
    readonly Description?: string
    /** Further endpoints of the same cluster, which use the same keys. */
    readonly Managers?: readonly string[]
    /** The cluster's id and managers, as learned through the endpoint `Host`. */
    readonly Cluster?: { readonly Host: string; readonly ID: string; readonly Managers: readonly string[] }
  } & Readonly<Record<string, unknown>>
  readonly Endpoints: { readonly docker?: { readonly Host?: string; readonly SkipTLSVerify: boolean } } & Readonly<
    Record<string, unknown>
  >
}

/** Maps a file name (`ca.pem`) to its content. */
export type TlsMaterial = Readonly<Record<string, Buffer>>

export const DEFAULT_CONTEXT = 'default'
const NAME = /^[a-zA-Z0-9][a-zA-Z0-9_.+-]+$/

const contextId = (name: string): string => createHash('sha256').update(name).digest('hex')
export const metaDirectory = (configDir: string, name: string): string =>
  join(configDir, 'contexts/meta', contextId(name))
export const tlsDirectory = (configDir: string, name: string): string =>
  join(configDir, 'contexts/tls', contextId(name))

/** @throws invalid-argument `context` */
export function checkContextName(name: string): void {
  if (name === '') throw invalidArgument('context', 'context name cannot be empty')
  if (name === DEFAULT_CONTEXT) throw invalidArgument('context', '"default" is a reserved context name')
  if (!NAME.test(name))
    throw invalidArgument(
      'context',
      `context name ${JSON.stringify(name)} is invalid, names are validated against regexp "${NAME.source}"`,
    )
}

/** @throws invalid-argument `context` */
export function hasContext(configDir: string, name: string): boolean {
  return readMeta(configDir, name) !== undefined
}

function readMeta(configDir: string, name: string): ContextMeta | undefined {
  return readMetaFile(join(metaDirectory(configDir, name), 'meta.json'))
}

function readMetaFile(file: string): ContextMeta | undefined {
  try {
    return JSON.parse(readFileSync(file, 'utf8')) as ContextMeta
  } catch (error) {
    if (systemErrorCode(error) === 'ENOENT') return undefined
    throw error instanceof SyntaxError ? invalidArgument('context', `parsing ${file}: ${error.message}`) : error
  }
}

/**
 * Returns a context.
 * @throws not-found `context`
 */
export function readContext(configDir: string, name: string): ContextMeta {
  const meta = readMeta(configDir, name)
  if (meta === undefined)
    throw notFound(
      'context',
      `context ${JSON.stringify(name)}: context not found: open ${join(metaDirectory(configDir, name), 'meta.json')}: no such file or directory`,
    )
  return meta
}

/** @throws invalid-argument `context` */
export function listContexts(configDir: string): readonly ContextMeta[] {
  const directory = join(configDir, 'contexts/meta')
  try {
    return readdirSync(directory)
      .flatMap((id) => readMetaFile(join(directory, id, 'meta.json')) ?? [])
      .sort((a, b) => (a.Name < b.Name ? -1 : 1))
  } catch (error) {
    if (systemErrorCode(error) === 'ENOENT') return []
    throw error
  }
}

export function writeContext(configDir: string, meta: ContextMeta, tls: TlsMaterial | undefined): void {
  const directory = metaDirectory(configDir, meta.Name)
  mkdirSync(directory, { recursive: true, mode: 0o755 })
  replaceFiles(directory, { 'meta.json': Buffer.from(JSON.stringify(meta)) }, 0o644)
  if (tls === undefined) return
  const keys = join(tlsDirectory(configDir, meta.Name), 'docker')
  for (const file of Object.keys(readTls(configDir, meta.Name))) if (!(file in tls)) rmSync(join(keys, file))
  if (Object.keys(tls).length === 0) return
  mkdirSync(keys, { recursive: true, mode: 0o700 })
  replaceFiles(keys, tls, 0o600)
}

/** Other commands read the files meanwhile, and a full disk must not destroy a key. */
function replaceFiles(directory: string, files: TlsMaterial, mode: number): void {
  const temporary = (file: string): string => join(directory, `${file}.${process.pid}`)
  try {
    for (const [file, content] of Object.entries(files)) writeFileSync(temporary(file), content, { mode, flush: true })
    for (const file of Object.keys(files)) renameSync(temporary(file), join(directory, file))
  } finally {
    for (const file of Object.keys(files)) rmSync(temporary(file), { force: true })
  }
}

export function readTls(configDir: string, name: string): TlsMaterial {
  const directory = join(tlsDirectory(configDir, name), 'docker')
  try {
    return Object.fromEntries(
      readdirSync(directory)
        .sort()
        .map((file) => [file, readFileSync(join(directory, file))]),
    )
  } catch (error) {
    if (systemErrorCode(error) === 'ENOENT') return {}
    throw error
  }
}

const currentContextPath = (configDir: string): string => join(configDir, 'essaim-context')

/** Returns '' if none was chosen. An unreadable file throws, because Docker's context may be another cluster. */
function readCurrentContext(configDir: string): string {
  try {
    return readFileSync(currentContextPath(configDir), 'utf8').trim()
  } catch (error) {
    if (!existsSync(currentContextPath(configDir))) return ''
    throw error
  }
}

/** Sets the current context of `essaim`. The current context of `docker` does not change. */
export function useContext(configDir: string, name: string): void {
  const file = currentContextPath(configDir)
  mkdirSync(configDir, { recursive: true, mode: 0o700 })
  writeFileSync(`${file}.new`, `${name}\n`, { flush: true })
  renameSync(`${file}.new`, file)
}

/** Tells the user which client `useContext` has redirected, in whole lines. */
export const describeUse = (name: string): string =>
  `essaim now uses this context. docker does not: run "docker --context ${name} COMMAND" to reach the cluster with it.\n`

/** Removes a context. A client whose current context it was has none afterwards. */
export function removeContext(configDir: string, name: string): void {
  const { currentContext, ...otherFields } = readConfigFile(configDir)
  if (currentContext === name) writeConfigFile(configDir, otherFields)
  if (readCurrentContext(configDir) === name) rmSync(currentContextPath(configDir))
  rmSync(metaDirectory(configDir, name), { recursive: true, force: true })
  rmSync(tlsDirectory(configDir, name), { recursive: true, force: true })
}

export interface ContextChoice {
  readonly host?: string | undefined
  readonly name?: string | undefined
}

/**
 * Returns the name of the context that commands use. The order of precedence is `-H`, `--context`, DOCKER_HOST,
 * DOCKER_CONTEXT, our current context, and Docker's. `-H` and DOCKER_HOST select the default context. As in Docker, an
 * empty name or variable counts as not set.
 */
export function contextInUse(configDir: string, env: NodeJS.ProcessEnv, choice: ContextChoice): string {
  if (choice.host !== undefined) return DEFAULT_CONTEXT
  if (choice.name) return choice.name
  if (env['DOCKER_HOST']) return DEFAULT_CONTEXT
  return (
    env['DOCKER_CONTEXT'] ||
    readCurrentContext(configDir) ||
    readConfigFile(configDir).currentContext ||
    DEFAULT_CONTEXT
  )
}
