/** Lists the host files that sandboxed programs need in order to run. */
import { lstatSync, readlinkSync, statSync } from 'node:fs'
import { join } from 'node:path'
import { pathExists } from '../../shared/base/read-state.ts'
import type { SandboxMount } from './contract.ts'

export const SYSTEM_PATH = ['/usr/local/sbin', '/usr/local/bin', '/usr/sbin', '/usr/bin', '/sbin', '/bin']
const SYSTEM_DIRECTORIES = ['/usr', '/bin', '/sbin', '/lib', '/lib64']
/** The files needed for DNS and TLS. /etc/ssl is not mounted as a whole, because it also contains private keys. */
const NETWORK_FILES = [
  ...['/etc/resolv.conf', '/etc/hosts', '/etc/gai.conf', '/etc/ssl/certs', '/etc/ssl/openssl.cnf'],
  ...['/etc/pki/tls/certs', '/etc/pki/ca-trust', '/etc/ca-certificates', '/etc/crypto-policies'],
]

export const isInstalled = (program: string): boolean =>
  program.startsWith('/') || SYSTEM_PATH.some((directory) => pathExists(join(directory, program)))

/** Returns the bwrap options that mount the host's programs and libraries read-only. */
export function listSystemOptions(): readonly string[] {
  return SYSTEM_DIRECTORIES.filter((path) => pathExists(path)).flatMap((path) =>
    lstatSync(path).isSymbolicLink() ? ['--symlink', readlinkSync(path), path] : ['--ro-bind', path, path],
  )
}

/**
 * Returns the mounts that a program needs for DNS and TLS.
 *
 * @param env the program's environment, which may point to additional CA certificates
 */
export function listNetworkMounts(env: NodeJS.ProcessEnv = {}): readonly SandboxMount[] {
  const certificates = [env['SSL_CERT_FILE'] ?? '', ...(env['SSL_CERT_DIR'] ?? '').split(':')]
  return toMounts([...NETWORK_FILES, ...certificates.filter((path) => !isBelow(path, NETWORK_FILES))])
}

function isBelow(path: string, directories: readonly string[]): boolean {
  return directories.some((directory) => path.startsWith(`${directory}/`))
}

function toMounts(paths: readonly string[]): readonly SandboxMount[] {
  const needed = paths.filter((path) => !isBelow(path, SYSTEM_DIRECTORIES) && pathExists(path))
  return needed.map((path) => ({ source: path, target: path }))
}

const FROM_SOURCE = import.meta.filename.endsWith('.ts')
const PRODUCT_ROOT = join(import.meta.dirname, FROM_SOURCE ? '../../..' : '..')
const CODE = FROM_SOURCE ? [join(PRODUCT_ROOT, 'src'), join(PRODUCT_ROOT, 'proto')] : [import.meta.dirname]

/** The mounts that Node.js needs to run one of Essaim's own programs. */
export const NODE_MOUNTS = toMounts([
  process.execPath,
  ...CODE,
  join(PRODUCT_ROOT, 'node_modules'),
  join(PRODUCT_ROOT, 'package.json'),
])

/**
 * Returns true if all of `NODE_MOUNTS` are world-readable. If Essaim was not installed from its package, only root may
 * be able to read them.
 */
export const canAnyUserRunNode = (): boolean => NODE_MOUNTS.every(({ source }) => (statSync(source).mode & 0o004) !== 0)
