/**
 * Reads and writes registry credentials in Docker's config.json and in credential helpers. Encodes them for the header
 * X-Registry-Auth.
 */
import { failedPrecondition, messageOf, hasCode } from '../shared/base/errors.ts'
import { runProgramSync } from '../shared/base/program.ts'
import { registryOf } from '../shared/syntax/image-reference.ts'
import { configPath, readConfigFile, writeConfigFile, type ConfigFile } from './config-file.ts'

/** Docker Hub's credentials are stored under this name. */
export const HUB = 'https://index.docker.io/v1/'

const HUB_DOMAINS = ['docker.io', 'index.docker.io', 'registry-1.docker.io']

/** Converts `https://host/v2/` to `host`. All names of Docker Hub become `HUB`. */
export function toServerName(address: string): string {
  const [host = ''] = address.replace(/^https?:\/\//, '').split('/', 1)
  return host === '' || HUB_DOMAINS.includes(host) ? HUB : host
}

const serverOf = (image: string): string => toServerName(registryOf(image))

/**
 * Returns the credentials for an image's registry, as JSON in base64url. Returns `{}` in this form when there are none.
 *
 * @param whenUnknown `refused` throws if the credential helper fails. `anonymous` continues without credentials, as
 * Docker does when they are optional
 * @throws failed-precondition `credential-helper`
 */
export function registryAuthOf(configDir: string, image: string, whenUnknown: 'refused' | 'anonymous'): string {
  return Buffer.from(JSON.stringify(readCredentials(configDir, serverOf(image), whenUnknown))).toString('base64url')
}

/** As `registryAuthOf`, but returns undefined if there are no credentials, so that a stored login can apply. */
export function findRegistryAuth(configDir: string, image: string): string | undefined {
  const credentials = readCredentials(configDir, serverOf(image), 'anonymous')
  const hasSecret = Boolean(credentials['password'] || credentials['identitytoken'])
  return hasSecret ? Buffer.from(JSON.stringify(credentials)).toString('base64url') : undefined
}

/** Returns all stored credentials by registry, because a build may need any of them. */
export function registryConfigOf(configDir: string): string {
  const config = readConfigFile(configDir)
  const names = [...new Set([...Object.keys(config.auths ?? {}), ...Object.keys(config.credHelpers ?? {})])]
  return Buffer.from(
    JSON.stringify(Object.fromEntries(names.map((name) => [name, readCredentials(configDir, name, 'anonymous')]))),
  ).toString('base64url')
}

function readCredentials(
  configDir: string,
  registry: string,
  whenUnknown: 'refused' | 'anonymous',
): Record<string, string> {
  const config = readConfigFile(configDir)
  const helper = helperOf(config, registry)
  if (helper === undefined) return fromFile(config, registry)
  try {
    return fromHelper(helper, registry)
  } catch (error) {
    if (whenUnknown === 'refused') throw error
    return {}
  }
}

function fromFile(config: ConfigFile, registry: string): Record<string, string> {
  const entry =
    config.auths?.[registry] ?? config.auths?.[`https://${registry}`] ?? config.auths?.[`http://${registry}`]
  if (entry === undefined) return {}
  const [username = '', password = ''] = Buffer.from(entry.auth ?? '', 'base64')
    .toString('utf8')
    .split(/:(.*)/s)
  return {
    username,
    password,
    serveraddress: registry,
    ...(entry.identitytoken !== undefined && { identitytoken: entry.identitytoken }),
  }
}

const NOT_FOUND = 'credentials not found in native keychain'

function fromHelper(helper: string, registry: string): Record<string, string> {
  const { fault, out } = runHelper(helper, 'get', registry)
  if (fault !== undefined && out.includes(NOT_FOUND)) return {}
  if (fault !== undefined) throw helperFailed('getting', fault, out)
  const response = JSON.parse(out) as { readonly Username: string; readonly Secret: string }
  return response.Username === '<token>'
    ? { identitytoken: response.Secret, serveraddress: registry }
    : { username: response.Username, password: response.Secret, serveraddress: registry }
}

interface Stored {
  readonly username: string
  readonly password: string
  readonly identitytoken?: string
}

const helperOf = (config: ConfigFile, registry: string): string | undefined =>
  config.credHelpers?.[registry] ?? config.credsStore

/** A helper may wait for the user to unlock a keychain. */
const HELPER_TIMEOUT_MS = 10 * 60_000

/**
 * Runs a credential helper (docker/docker-credential-helpers). It reads its input from standard input, and writes its
 * response or its error to standard output.
 */
function runHelper(
  helper: string,
  verb: 'get' | 'store' | 'erase',
  input: string,
): { readonly out: string; readonly fault?: string } {
  const program = `docker-credential-${helper}`
  try {
    const options = { input, timeoutMs: HELPER_TIMEOUT_MS, inherit: 'stderr', anyExitCode: true } as const
    const { exitCode, stdout } = runProgramSync(program, [verb], options)
    return { out: stdout.trim(), ...(exitCode !== 0 && { fault: `exit status ${exitCode}` }) }
  } catch (error) {
    const missing = `exec: "${program}": executable file not found in $PATH`
    return { out: '', fault: hasCode(error, 'program-missing') ? missing : messageOf(error) }
  }
}

function helperFailed(doing: 'getting' | 'storing' | 'erasing', fault: string, out: string): Error {
  return failedPrecondition('credential-helper', `error ${doing} credentials - err: ${fault}, out: \`${out}\``)
}

/**
 * Stores credentials with the credential helper, if one is configured. Otherwise stores them unencrypted in
 * config.json, and returns its path.
 *
 * @throws failed-precondition `credential-helper` if the helper fails
 */
export function storeCredentials(
  configDir: string,
  registry: string,
  { username, password, identitytoken }: Stored,
): string | undefined {
  const config = readConfigFile(configDir)
  const helper = helperOf(config, registry)
  if (helper !== undefined) {
    const { fault, out } = runHelper(
      helper,
      'store',
      JSON.stringify({
        ServerURL: registry,
        Username: identitytoken === undefined ? username : '<token>',
        Secret: identitytoken ?? password,
      }),
    )
    if (fault !== undefined)
      throw failedPrecondition(
        'credential-helper',
        `Error saving credentials: ${messageOf(helperFailed('storing', fault, out))}`,
      )
    writeConfigFile(configDir, { ...config, auths: { ...config.auths, [registry]: {} } })
    return undefined
  }
  const auth = Buffer.from(`${username}:${password}`).toString('base64')
  const known = config.auths?.[registry]
  if (known?.auth === auth && known.identitytoken === identitytoken) return undefined
  writeConfigFile(configDir, {
    ...config,
    auths: { ...config.auths, [registry]: { auth, ...(identitytoken !== undefined && { identitytoken }) } },
  })
  return configPath(configDir)
}

/** Removes a registry's credentials under all given names. Returns the errors by name. */
export function eraseCredentials(configDir: string, names: readonly string[]): ReadonlyMap<string, string> {
  const failed = new Map<string, string>()
  for (const name of names) {
    const config = readConfigFile(configDir)
    const helper = helperOf(config, name)
    const { fault, out } = helper === undefined ? { fault: undefined, out: '' } : runHelper(helper, 'erase', name)
    if (fault !== undefined) failed.set(name, messageOf(helperFailed('erasing', fault, out)))
    else if (config.auths?.[name] !== undefined)
      writeConfigFile(configDir, {
        ...config,
        auths: Object.fromEntries(Object.entries(config.auths).filter(([known]) => known !== name)),
      })
  }
  return failed
}

/** Returns the stored user name and password of a registry. Both are '' when nothing is stored or the helper fails. */
export function storedCredentials(
  configDir: string,
  registry: string,
): { readonly username: string; readonly password: string } {
  const { username = '', password = '' } = readCredentials(configDir, registry, 'anonymous')
  return { username, password }
}
