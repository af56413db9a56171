/** Copies the modules that the bundles in dist/ load at run time: Node itself, and modules with native code. */
import { execFileSync } from 'node:child_process'
import { chmodSync, copyFileSync, existsSync, mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { basename, dirname, join, relative } from 'node:path'

export const ARCHITECTURES = ['amd64', 'arm64'] as const
export type Architecture = (typeof ARCHITECTURES)[number]

export const isArchitecture = (text: string): text is Architecture =>
  (ARCHITECTURES as readonly string[]).includes(text)

/** Maps Debian's names of architectures to Node's. */
const NODE_ARCH: Readonly<Record<Architecture, 'x64' | 'arm64'>> = { amd64: 'x64', arm64: 'arm64' }
/** Modules that are not bundled, because they look for their native code in their own directory. */
const NATIVE = ['koffi', 'level']
/** Modules that are only needed for compiling. */
const BUILD_ONLY = ['napi-macros']
const STRIP: Readonly<Record<Architecture, string>> = {
  amd64: 'x86_64-linux-gnu-strip',
  arm64: 'aarch64-linux-gnu-strip',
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
 * Copies the modules to `target`, with the layout of node_modules. Downloads packages for an architecture that this
 * machine does not have.
 */
export function copyModules(root: string, target: string, architecture: Architecture): void {
  for (const name of closure(root, NATIVE))
    copyRuntimeFiles(join(root, 'node_modules', name), join(target, name), architecture)
  const koffi = `koffi-linux-${NODE_ARCH[architecture]}`
  withPackage(
    root,
    `@koromix/${koffi}`,
    manifestOf(root, 'koffi').optionalDependencies?.[`@koromix/${koffi}`] ?? '',
    (directory) => copyTree(directory, join(target, '@koromix', koffi), (path) => !path.startsWith('musl_')),
  )
  withPackage(root, `node-linux-${NODE_ARCH[architecture]}`, manifestOf(root, 'node').version, (directory) =>
    copyNode(directory, join(target, 'node'), architecture),
  )
}

/** Lists what `copyModules` copies. */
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

function copyRuntimeFiles(source: string, target: string, architecture: Architecture): void {
  copyTree(source, target, (path) => {
    const [top = ''] = path.split('/')
    if (NOT_AT_RUN_TIME.has(top)) return false
    if (path.endsWith('.node'))
      return path.startsWith(`prebuilds/linux-${NODE_ARCH[architecture]}/`) && !path.includes('.musl.')
    return RUNTIME_FILE.test(basename(path))
  })
}

function copyTree(source: string, target: string, wanted: (path: string) => boolean): void {
  for (const entry of readdirSync(source, { recursive: true, withFileTypes: true })) {
    const path = relative(source, join(entry.parentPath, entry.name))
    if (!entry.isFile() || !wanted(path)) continue
    mkdirSync(dirname(join(target, path)), { recursive: true })
    copyFileSync(join(source, path), join(target, path))
    chmodSync(join(target, path), path.endsWith('bin/node') ? 0o755 : 0o644)
  }
}

/** Copies Node's program and licence. npm, headers and documentation are not needed at run time. */
function copyNode(source: string, target: string, architecture: Architecture): void {
  copyTree(source, target, (path) => path === 'bin/node' || path === 'LICENSE')
  // Symbols are a sixth of the program's size. They are kept when the tools for the other architecture are not
  // installed.
  try {
    execFileSync(STRIP[architecture], [join(target, 'bin/node')], { stdio: 'ignore' })
  } catch {
    return
  }
}

/**
 * Calls `use` with a package's directory. Looks in node_modules and in the node package's own node_modules, and otherwise
 * downloads the package.
 */
function withPackage(root: string, name: string, version: string, use: (directory: string) => void): void {
  const isHere = (place: string): boolean =>
    existsSync(join(place, 'node_modules', name, 'package.json')) && manifestOf(place, name).version === version
  const place = [root, join(root, 'node_modules/node')].find(isHere)
  if (place !== undefined) {
    use(join(place, 'node_modules', name))
    return
  }
  const directory = mkdtempSync(join(tmpdir(), 'essaim-fetch-'))
  try {
    const [archive = ''] = execFileSync(
      'npm',
      ['pack', '--silent', '--pack-destination', directory, `${name}@${version}`],
      { encoding: 'utf8' },
    )
      .trim()
      .split('\n')
      .slice(-1)
    execFileSync('tar', ['-xzf', join(directory, archive), '-C', directory])
    use(join(directory, 'package'))
  } finally {
    rmSync(directory, { recursive: true, force: true })
  }
}
