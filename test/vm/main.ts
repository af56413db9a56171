/**
 * Runs test files in a virtual machine with Debian's kernel: `npm run test:vm -- FILES`, or `-- --shell COMMAND`. That
 * kernel has WireGuard, IPVS, ipvlan and pure cgroup version 2, which the host's kernel may lack.
 *
 * The virtual machine uses the host's root file system, read-only with an overlay in memory. So it has the same
 * programs and this checkout, and its writes are discarded.
 *
 * `-- --debian-13 amd64|arm64` boots a whole other system with the package instead: see debian-13/boot.sh.
 *
 * Without KVM, or with ESSAIM_VM=emulated, the CPU is emulated. This is 10 to 30 times slower.
 */
import { execFileSync, spawn, spawnSync } from 'node:child_process'
import { once } from 'node:events'
import {
  accessSync,
  chmodSync,
  constants,
  copyFileSync,
  existsSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  writeFileSync,
} from 'node:fs'
import { tmpdir } from 'node:os'
import { join, resolve } from 'node:path'

const CHECKOUT = resolve(import.meta.dirname, '../..')
const CACHE = join(CHECKOUT, 'node_modules/.cache/vm')
/** Metapackage of the kernel. */
const KERNEL = 'linux-image-cloud-amd64'
/** Modules that are needed to mount the file systems. */
const FIRST_MODULES = ['virtio_pci', 'virtiofs', 'overlay', 'virtio_blk', 'ext4']
const MEMORY_MIB = 3072
const DISK_SIZE = '16G'
/**
 * The guest's clock counts instructions, so that the daemons' timeouts hold however slow the emulation is. That mode
 * uses one thread. The features of newer CPUs are expensive to emulate.
 */
const EMULATED_CPU = ['-accel', 'tcg,tb-size=1024', '-icount', 'shift=0', '-cpu', 'Nehalem']
/** The paths of virtiofsd in Debian 12 and 13. */
const FILE_SERVERS = ['/usr/lib/qemu/virtiofsd', '/usr/libexec/virtiofsd']
const PACKAGES: Readonly<Record<string, string>> = {
  'qemu-system-x86_64': 'qemu-system-x86',
  depmod: 'kmod',
  cpio: 'cpio',
  tcpdump: 'tcpdump',
  wg: 'wireguard-tools',
  apparmor_parser: 'apparmor',
  busybox: 'busybox-static',
}

const PATH = `${process.env['PATH'] ?? ''}:/usr/sbin:/sbin`
const output = (file: string, ...args: readonly string[]): string =>
  execFileSync(file, args, { encoding: 'utf8', env: { ...process.env, PATH } })

function installPackages(): void {
  const missing = Object.entries(PACKAGES).flatMap(([command, name]) =>
    PATH.split(':').some((directory) => existsSync(join(directory, command))) ? [] : [name],
  )
  if (missing.length > 0)
    execFileSync('apt-get', ['install', '-y', '-qq', '--no-install-recommends', ...missing], { stdio: 'inherit' })
}

/** Downloads and unpacks the kernel, once. Returns its version. */
function kernel(): string {
  const modules = join(CACHE, 'lib/modules')
  if (!existsSync(modules)) {
    mkdirSync(CACHE, { recursive: true })
    const name = /Depends: (linux-image-\S+)/.exec(output('apt-cache', 'depends', KERNEL))?.[1]
    if (name === undefined) throw new Error(`there is no package ${KERNEL}: apt-get update?`)
    execFileSync('apt-get', ['download', '-qq', name], { cwd: CACHE, stdio: 'inherit' })
    const archive = readdirSync(CACHE).find((file) => file.endsWith('.deb')) ?? ''
    output('dpkg', '-x', join(CACHE, archive), CACHE)
    rmSync(join(CACHE, archive))
    for (const version of readdirSync(modules)) output('depmod', '-b', CACHE, version)
  }
  return readdirSync(modules)[0] ?? ''
}

/** Returns the modules and their dependencies, in the order of loading. */
function inOrder(names: readonly string[], dependencies: string): readonly string[] {
  const needs = new Map(
    dependencies
      .split('\n')
      .map((line) => [line.split(':')[0] ?? '', line.split(':')[1]?.trim().split(' ').filter(Boolean) ?? []]),
  )
  const found = names.flatMap((name) => {
    const path = [...needs.keys()].find((each) => each.endsWith(`/${name}.ko`))
    return path === undefined ? [] : [...(needs.get(path) ?? []).toReversed(), path]
  })
  return [...new Set(found)]
}

/** Builds the initial RAM disk: busybox, the modules for the root file system, and init.sh. */
function initrd(version: string, directory: string): string {
  const root = join(directory, 'initrd')
  const modules = join(CACHE, 'lib/modules', version)
  for (const name of ['bin', 'modules', 'proc', 'sys', 'dev']) mkdirSync(join(root, name), { recursive: true })
  copyFileSync(output('sh', '-c', 'command -v busybox').trim(), join(root, 'bin/busybox'))
  output('chroot', root, '/bin/busybox', '--install', '-s', '/bin')
  const order = inOrder(FIRST_MODULES, readFileSync(join(modules, 'modules.dep'), 'utf8'))
  for (const [index, path] of order.entries()) copyFileSync(join(modules, path), join(root, 'modules', `${index}.ko`))
  writeFileSync(join(root, 'modules/order'), order.map((_, index) => `${index}.ko\n`).join(''))
  copyFileSync(join(import.meta.dirname, 'init.sh'), join(root, 'init'))
  chmodSync(join(root, 'init'), 0o755)
  output('sh', '-c', `cd ${root} && find . | cpio --quiet -o -H newc >${directory}/initrd.img`)
  return join(directory, 'initrd.img')
}

/** Creates the disk for /var/tmp, and returns its path. In memory, there would be no page cache and no direct I/O. */
function createDisk(directory: string): string {
  const path = join(directory, 'disk.img')
  output('mkfs.ext4', '-q', path, DISK_SIZE)
  return path
}

function hasKvm(): boolean {
  try {
    accessSync('/dev/kvm', constants.R_OK | constants.W_OK)
    return process.env['ESSAIM_VM'] !== 'emulated'
  } catch {
    return false
  }
}

/** Boots the machine, runs the command, and returns its status. */
async function boot(version: string, directory: string): Promise<number> {
  const socket = join(directory, 'files.sock')
  const server = FILE_SERVERS.find((path) => existsSync(path))
  if (server === undefined) throw new Error('virtiofsd is missing: apt-get install virtiofsd')
  const files = spawn(
    server,
    [`--socket-path=${socket}`, '-o', 'source=/', '-o', 'cache=always', '-o', 'sandbox=chroot'],
    { stdio: ['ignore', 'ignore', 'pipe'] },
  )
  let said = ''
  files.stderr.on('data', (chunk: Buffer) => (said += chunk.toString()))
  while (!existsSync(socket)) {
    if (files.exitCode !== null) throw new Error(`virtiofsd ended: ${said}`)
    await new Promise((done) => setTimeout(done, 20))
  }
  const cpuOptions = hasKvm() ? ['-accel', 'kvm', '-cpu', 'host', '-smp', '2'] : EMULATED_CPU
  const machine = spawn(
    'qemu-system-x86_64',
    [
      ...cpuOptions,
      ...['-M', 'q35,smm=off', '-m', String(MEMORY_MIB), '-display', 'none', '-no-reboot', '-nodefaults'],
      ...['-object', `memory-backend-memfd,id=memory,size=${MEMORY_MIB}M,share=on`, '-numa', 'node,memdev=memory'],
      ...['-chardev', `socket,id=files,path=${socket}`, '-device', 'vhost-user-fs-pci,chardev=files,tag=outside'],
      ...['-serial', 'stdio', '-serial', `file:${join(directory, 'status')}`, '-device', 'virtio-rng-pci'],
      ...['-drive', `file=${createDisk(directory)},format=raw,if=virtio,cache=unsafe`],
      ...['-kernel', join(CACHE, 'boot', `vmlinuz-${version}`), '-initrd', initrd(version, directory)],
      // On a busy host, the kernel's check of its timer would fail. Random addresses would make QEMU translate each
      // process anew.
      ...['-append', `console=ttyS0 quiet panic=-1 no_timer_check mitigations=off norandmaps checkout=${CHECKOUT}`],
    ],
    { stdio: ['ignore', 'inherit', 'inherit'], env: { ...process.env, PATH } },
  )
  const stop = (): void => void machine.kill()
  process.once('SIGINT', stop).once('SIGTERM', stop)
  await once(machine, 'exit')
  files.kill()
  const status = /status (\d+)/.exec(readFileSync(join(directory, 'status'), 'latin1'))
  if (status === null) throw new Error('the machine ended before the tests did')
  return Number(status[1])
}

const quote = (word: string): string => `'${word.replaceAll("'", `'\\''`)}'`

const words = process.argv.slice(2)
if (words.length === 0) throw new Error('usage: npm run test:vm -- FILES | --shell COMMAND | --debian-13 ARCHITECTURE')
if (words[0] === '--debian-13') {
  execFileSync(process.execPath, [join(CHECKOUT, 'scripts/build.ts')], { stdio: 'inherit' })
  const { status } = spawnSync(join(import.meta.dirname, 'debian-13/boot.sh'), words.slice(1), { stdio: 'inherit' })
  process.exit(status ?? 1)
}
const script =
  words[0] === '--shell'
    ? words.slice(1).join(' ')
    : `node_modules/.bin/node --test --test-concurrency=1 --test-reporter=spec ${words.map(quote).join(' ')}`
installPackages()
const version = kernel()
const directory = mkdtempSync(join(tmpdir(), 'essaim-vm-'))
try {
  writeFileSync(join(CACHE, 'command'), `${script}\n`)
  process.exitCode = await boot(version, directory)
} finally {
  rmSync(directory, { recursive: true, force: true })
}
