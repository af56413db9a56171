/**
 * Builds two Debian packages for `npm run package`. `essaim` contains everything that a node needs, except the Debian
 * packages that debian/essaim/control names. `essaim-docker` provides the `docker` command and Docker's socket.
 *
 *     npm run package -- [--arch amd64|arm64] [--out DIRECTORY] [--compression xz|zstd|none]
 *
 * Prints the files, their sizes and their installed sizes.
 */
import { execFileSync } from 'node:child_process'
import {
  chmodSync,
  copyFileSync,
  cpSync,
  existsSync,
  mkdirSync,
  mkdtempSync,
  globSync,
  readdirSync,
  readFileSync,
  rmSync,
  statSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs'
import { tmpdir } from 'node:os'
import { join, resolve } from 'node:path'
import { parseArgs } from 'node:util'
import { SCRIPTS } from '../../src/cli/completion/scripts.ts'
import { ARCHITECTURES, copyModules, isArchitecture, type Architecture } from './modules.ts'

const ROOT = join(import.meta.dirname, '../..')
const HERE = import.meta.dirname
const HOME = 'usr/lib/essaim'
const MIB = 1024 ** 2
/** The completion scripts, and where Debian's shells look for them. */
const COMPLETIONS = [
  [SCRIPTS.bash, (command: string) => `usr/share/bash-completion/completions/${command}`],
  [SCRIPTS.zsh, (command: string) => `usr/share/zsh/vendor-completions/_${command}`],
  [SCRIPTS.fish, (command: string) => `usr/share/fish/vendor_completions.d/${command}.fish`],
] as const

const { values } = parseArgs({
  options: {
    arch: { type: 'string' },
    out: { type: 'string', default: join(ROOT, 'out') },
    compression: { type: 'string', default: 'xz' },
  },
})
const architecture = values.arch ?? (process.arch === 'x64' ? 'amd64' : process.arch)
if (!isArchitecture(architecture))
  throw new Error(`--arch: '${architecture}' is not one of ${ARCHITECTURES.join(', ')}`)

const { version } = JSON.parse(readFileSync(join(ROOT, 'package.json'), 'utf8')) as { version: string }
buildPackage('essaim', architecture, (tree) => writeProduct(tree, architecture))
buildPackage('essaim-docker', 'all', writeDockerNames)

function buildPackage(name: string, target: Architecture | 'all', writeTree: (tree: string) => void): void {
  const tree = mkdtempSync(join(tmpdir(), 'essaim-package-'))
  try {
    // Debian's tools refuse a directory that other users can write to.
    chmodSync(tree, 0o755)
    writeTree(tree)
    writeControl(tree, name, target)
    mkdirSync(values.out, { recursive: true })
    const file = resolve(values.out, `${name}_${version}_${target}.deb`)
    execFileSync('dpkg-deb', ['--root-owner-group', `-Z${values.compression}`, '--build', tree, file], {
      stdio: ['ignore', 'ignore', 'inherit'],
    })
    process.stdout.write(
      `${file}: ${(statSync(file).size / MIB).toFixed(1)} MiB, installed ${(installedKiB(tree) / 1024).toFixed(1)} MiB\n`,
    )
  } finally {
    rmSync(tree, { recursive: true, force: true })
  }
}

function writeProduct(tree: string, target: Architecture): void {
  const home = join(tree, HOME)
  cpSync(join(ROOT, 'bin'), join(home, 'bin'), { recursive: true })
  // Source maps are only for developers. Stack traces contain function names without them.
  cpSync(join(ROOT, 'dist'), join(home, 'dist'), {
    recursive: true,
    filter: (source) => !source.endsWith('.map') && !source.endsWith('/compile-cache'),
  })
  cpSync(join(ROOT, 'package.json'), join(home, 'package.json'))
  copyModules(ROOT, join(home, 'node_modules'), target)
  install(tree, 'deploy/remove-node.sh', `${HOME}/deploy/remove-node.sh`, 0o755)
  for (const path of globSync('deploy/examples/**', { cwd: ROOT }))
    if (statSync(join(ROOT, path)).isFile())
      install(tree, path, `${HOME}/${path}`, path.endsWith('.sh') ? 0o755 : 0o644)
  for (const unit of readdirSync(join(ROOT, 'deploy/systemd')))
    install(tree, `deploy/systemd/${unit}`, `usr/lib/systemd/system/${unit}`, 0o644)
  link(tree, 'usr/bin/essaim', '../lib/essaim/bin/essaim')
  link(tree, 'usr/sbin/essaimd', '../lib/essaim/bin/essaimd')
  writeCompletions(tree, 'essaim')
  for (const page of globSync(['*.md', 'docs/**/*.md'], { cwd: ROOT }))
    install(tree, page, `usr/share/doc/essaim/${page}`, 0o644)
  install(tree, 'LICENSE', 'usr/share/doc/essaim/copyright', 0o644)
}

function writeDockerNames(tree: string): void {
  link(tree, 'usr/bin/docker', '../lib/essaim/bin/essaim')
  writeCompletions(tree, 'docker')
  install(tree, 'deploy/package/docker-socket.conf', 'usr/lib/tmpfiles.d/essaim-docker.conf', 0o644)
  install(tree, 'LICENSE', 'usr/share/doc/essaim-docker/copyright', 0o644)
}

function writeCompletions(tree: string, command: string): void {
  for (const [script, placeOf] of COMPLETIONS) {
    const file = join(tree, placeOf(command))
    mkdirSync(join(file, '..'), { recursive: true })
    writeFileSync(file, script.replaceAll('essaim', command), { mode: 0o644 })
  }
}

function link(tree: string, path: string, target: string): void {
  mkdirSync(join(tree, path, '..'), { recursive: true })
  symlinkSync(target, join(tree, path))
}

function install(tree: string, source: string, target: string, mode: number): void {
  mkdirSync(join(tree, target, '..'), { recursive: true })
  copyFileSync(join(ROOT, source), join(tree, target))
  chmodSync(join(tree, target), mode)
}

function writeControl(tree: string, name: string, target: Architecture | 'all'): void {
  const directory = join(tree, 'DEBIAN')
  const source = join(HERE, 'debian', name)
  mkdirSync(directory, { mode: 0o755 })
  const control = readFileSync(join(source, 'control'), 'utf8')
  writeFileSync(
    join(directory, 'control'),
    control
      .replaceAll('@VERSION@', version)
      .replace('@ARCHITECTURE@', target)
      .replace('@INSTALLED@', String(installedKiB(tree))),
  )
  for (const script of ['postinst', 'prerm', 'postrm'].filter((each) => existsSync(join(source, each)))) {
    copyFileSync(join(source, script), join(directory, script))
    chmodSync(join(directory, script), 0o755)
  }
}

function installedKiB(tree: string): number {
  return Number(execFileSync('du', ['-sk', '--exclude=DEBIAN', tree], { encoding: 'utf8' }).split('\t')[0])
}
