/** Reads the modules that the bundles in dist/ load at run time: Node itself, and modules with native code. */
import { execFileSync } from 'node:child_process'
import { hash } from 'node:crypto'
import { existsSync, mkdtempSync, readdirSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { basename, join } from 'node:path'
import { extractSync } from 'tar'
import type { FileEntry } from './deb.ts'
import { placeIn, readFiles, toExecutable } from './files.ts'

export const ARCHITECTURES = ['amd64', 'arm64'] as const
export type Architecture = (typeof ARCHITECTURES)[number]

/** Maps Debian's names of architectures to Node's. */
const NODE_ARCH: Readonly<Record<Architecture, 'x64' | 'arm64'>> = { amd64: 'x64', arm64: 'arm64' }
/** Modules that are not bundled, because they look for their native code in their own directory. */
const NATIVE = ['koffi', 'level']
/** Modules that are only needed for compiling. */
const BUILD_ONLY = ['napi-macros']
/** SHA-256 of bin/node. package-lock.json cannot pin it, because the package `node` downloads it with a script. */
const NODE_CHECKSUMS: Readonly<Record<Architecture, string>> = {
  amd64: '6ed25b3b5f44fc7cc4802bd4e71535b0a55a0b693f4d60c7f134b0ee06042a33',
  arm64: '62ef2e996f2243b00e542354359321a1fad6325906847ae49f6df1db3c2b5f5b',
}

export interface Manifest {
  readonly name: string
  readonly version: string
  readonly license?: string
  readonly dependencies?: Readonly<Record<string, string>>
  readonly optionalDependencies?: Readonly<Record<string, string>>
}

const manifestOf = (root: string, name: string): Manifest =>
  JSON.parse(readFileSync(join(root, 'node_modules', name, 'package.json'), 'utf8')) as Manifest

/**
 * Returns the files of the modules for Linux, with paths relative to node_modules. Downloads the binaries if this
 * machine has another system or architecture.
 * @throws if a download fails, or has the wrong checksum
 */
export function readModules(root: string, architecture: Architecture): readonly FileEntry[] {
  const libraries = [...closure(root, NATIVE)].flatMap((name) => {
    const files = readFiles(join(root, 'node_modules', name), ['**'], (path) => isRuntimeFile(path, architecture))
    return placeIn(name, files)
  })
  const koffiName = `@koromix/koffi-linux-${NODE_ARCH[architecture]}`
  const koffiVersion = manifestOf(root, 'koffi').optionalDependencies?.[koffiName] ?? ''
  const koffi = withPackage(root, koffiName, koffiVersion, (directory) =>
    readFiles(directory, ['**'], (path) => !path.startsWith('musl_')),
  )
  const node = withPackage(
    root,
    `node-linux-${NODE_ARCH[architecture]}`,
    manifestOf(root, 'node').version,
    (directory) => readNode(directory, architecture),
  )
  return [...libraries, ...placeIn(koffiName, koffi), ...placeIn('node', node)]
}

/** Lists the modules that `readModules` reads. */
export function listModules(root: string, architecture: Architecture): readonly Manifest[] {
  const koffiBinary = { ...manifestOf(root, 'koffi'), name: `@koromix/koffi-linux-${NODE_ARCH[architecture]}` }
  return [...closure(root, NATIVE), 'node'].map((name) => manifestOf(root, name)).concat(koffiBinary)
}

function closure(root: string, names: readonly string[]): ReadonlySet<string> {
  const found = new Set<string>()
  const visit = (name: string): void => {
    if (found.has(name) || BUILD_ONLY.includes(name)) return
    found.add(name)
    Object.keys(manifestOf(root, name).dependencies ?? {}).forEach(visit)
  }
  names.forEach(visit)
  return found
}

const RUNTIME_FILE = /\.(c|m)?js$|\.json$|^LICEN[CS]E/i
const NOT_AT_RUN_TIME = new Set(['src/vendor', 'vendor', 'doc', 'deps', 'test', 'node_modules'])

function isRuntimeFile(path: string, architecture: Architecture): boolean {
  const [top = ''] = path.split('/')
  if (NOT_AT_RUN_TIME.has(top)) return false
  if (path.endsWith('.node'))
    return path.startsWith(`prebuilds/linux-${NODE_ARCH[architecture]}/`) && !path.includes('.musl.')
  return RUNTIME_FILE.test(basename(path))
}

/** Reads Node's program and licence. npm, headers and documentation are not needed at run time. */
function readNode(directory: string, architecture: Architecture): readonly FileEntry[] {
  const read = (path: string): FileEntry => ({ path, content: readFileSync(join(directory, path)) })
  const program = read('bin/node')
  const checksum = hash('sha256', program.content)
  if (checksum !== NODE_CHECKSUMS[architecture])
    throw new Error(`Node.js for ${architecture} has the checksum ${checksum}, which differs from NODE_CHECKSUMS`)
  return [toExecutable(program), read('LICENSE')]
}

/**
 * Calls `use` with a package's directory. Looks in node_modules and in the node package's own node_modules, and
 * otherwise downloads the package.
 */
function withPackage<Result>(root: string, name: string, version: string, use: (directory: string) => Result): Result {
  const isHere = (place: string): boolean =>
    existsSync(join(place, 'node_modules', name, 'package.json')) && manifestOf(place, name).version === version
  const place = [root, join(root, 'node_modules/node')].find(isHere)
  if (place !== undefined) return use(join(place, 'node_modules', name))
  const directory = mkdtempSync(join(tmpdir(), 'essaim-fetch-'))
  try {
    const args = ['pack', '--loglevel=error', '--pack-destination', directory, `${name}@${version}`]
    // The user's working directory may be another project, whose .npmrc must not choose the registry.
    execFileSync('npm', args, { cwd: root, stdio: ['ignore', 'ignore', 'inherit'] })
    const file = join(directory, readdirSync(directory)[0] ?? '')
    checkIntegrity(root, name, file)
    extractSync({ file, cwd: directory, strict: true })
    return use(join(directory, 'package'))
  } finally {
    rmSync(directory, { recursive: true, force: true })
  }
}

/** `npm pack` ignores package-lock.json. Node has no entry there, so `readNode` checks it. */
function checkIntegrity(root: string, name: string, file: string): void {
  const { packages } = JSON.parse(readFileSync(join(root, 'package-lock.json'), 'utf8')) as {
    packages: Record<string, { integrity: string }>
  }
  const locked = packages[`node_modules/${name}`]
  if (locked && locked.integrity !== `sha512-${hash('sha512', readFileSync(file), 'base64')}`)
    throw new Error(`the download of ${name} does not match its checksum in package-lock.json`)
}
