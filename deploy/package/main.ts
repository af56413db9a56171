/**
 * Builds two Debian packages for `npm run package`. `essaim` contains everything that a node needs, except the Debian
 * packages that debian/essaim/control names. `essaim-docker` provides the `docker` command and Docker's socket.
 *
 *     npm run package -- [--arch amd64|arm64] [--out DIRECTORY] [--compression fast|best|none]
 *
 * Prints the files, their sizes and their installed sizes.
 */
import { mkdirSync, readFileSync, renameSync, writeFileSync } from 'node:fs'
import { join, resolve } from 'node:path'
import { parseArgs } from 'node:util'
import { SCRIPTS } from '../../src/cli/completion/scripts.ts'
import { COMPRESSIONS, formatDeb, measureInstalledKiB, type Entry } from './deb.ts'
import { placeIn, readFiles, toExecutable } from './files.ts'
import { ARCHITECTURES, readModules, type Architecture } from './modules.ts'

const ROOT = join(import.meta.dirname, '../..')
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
    arch: { type: 'string', default: process.arch === 'x64' ? 'amd64' : process.arch },
    out: { type: 'string', default: join(ROOT, 'out') },
    compression: { type: 'string', default: 'fast' },
  },
})
const architecture = parseChoice('--arch', values.arch, ARCHITECTURES)
const compression = parseChoice('--compression', values.compression, COMPRESSIONS)

const read = (path: string): Buffer => readFileSync(join(ROOT, path))
const { version } = JSON.parse(read('package.json').toString()) as { version: string }
const { builtAt } = JSON.parse(read('dist/build.json').toString()) as { builtAt: string }
// With the commit's time, two builds of one commit are identical.
const mtime = builtAt === '' ? new Date() : new Date(builtAt)

writePackage('essaim', architecture, readProduct())
writePackage('essaim-docker', 'all', readDockerNames())

function parseChoice<Choice extends string>(flag: string, value: string, choices: readonly Choice[]): Choice {
  const choice = choices.find((each) => each === value)
  if (choice === undefined) throw new Error(`${flag}: '${value}' is not one of ${choices.join(', ')}`)
  return choice
}

function writePackage(name: string, target: Architecture | 'all', data: readonly Entry[]): void {
  const installedKiB = measureInstalledKiB(data)
  const bytes = formatDeb({ control: readControl(name, target, installedKiB), data, mtime }, compression)
  const file = resolve(values.out, `${name}_${version}_${target}.deb`)
  mkdirSync(values.out, { recursive: true })
  // An interrupted build must not leave half a package under the final name.
  const staged = `${file}.${process.pid}`
  writeFileSync(staged, bytes)
  renameSync(staged, file)
  process.stdout.write(
    `${file}: ${(bytes.length / MIB).toFixed(1)} MiB, installed ${(installedKiB / 1024).toFixed(1)} MiB\n`,
  )
}

function readProduct(): readonly Entry[] {
  const home = [
    ...readFiles(ROOT, ['bin/*', 'deploy/remove-node.sh', 'deploy/examples/**/*.sh']).map(toExecutable),
    ...readFiles(ROOT, ['package.json', 'deploy/examples/**'], (path) => !path.endsWith('.sh')),
    // Source maps are only for developers. Stack traces contain function names without them.
    ...readFiles(ROOT, ['dist/*', 'dist/dashboard/*'], (path) => !path.endsWith('.map')),
    ...placeIn('node_modules', readModules(ROOT, architecture)),
  ]
  return [
    ...placeIn(HOME, home),
    ...placeIn('usr/lib/systemd/system', readFiles(join(ROOT, 'deploy/systemd'), ['*'])),
    { path: 'usr/bin/essaim', linkTarget: '../lib/essaim/bin/essaim' },
    { path: 'usr/sbin/essaimd', linkTarget: '../lib/essaim/bin/essaimd' },
    ...createCompletions('essaim'),
    ...placeIn('usr/share/doc/essaim', readFiles(ROOT, ['*.md', 'docs/**/*.md', 'test/*.md'])),
    { path: 'usr/share/doc/essaim/copyright', content: read('LICENSE') },
  ]
}

function readDockerNames(): readonly Entry[] {
  return [
    { path: 'usr/bin/docker', linkTarget: '../lib/essaim/bin/essaim' },
    ...createCompletions('docker'),
    { path: 'usr/lib/tmpfiles.d/essaim-docker.conf', content: read('deploy/package/docker-socket.conf') },
    { path: 'usr/share/doc/essaim-docker/copyright', content: read('LICENSE') },
  ]
}

function createCompletions(command: string): readonly Entry[] {
  return COMPLETIONS.map(([script, placeOf]) => ({
    path: placeOf(command),
    content: Buffer.from(script.replaceAll('essaim', command)),
  }))
}

function readControl(name: string, target: Architecture | 'all', installedKiB: number): readonly Entry[] {
  const source = join(import.meta.dirname, 'debian', name)
  const control = readFileSync(join(source, 'control'), 'utf8')
    .replaceAll('@VERSION@', version)
    .replace('@ARCHITECTURE@', target)
    .replace('@INSTALLED@', String(installedKiB))
  const scripts = readFiles(source, ['preinst', 'postinst', 'prerm', 'postrm']).map(toExecutable)
  return [{ path: 'control', content: Buffer.from(control) }, ...scripts]
}
