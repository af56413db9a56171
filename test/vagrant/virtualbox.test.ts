/**
 * Builds the box for VirtualBox as a Mac does, with nothing but Docker. VirtualBox cannot run in the tests, so QEMU
 * boots the disk, with the devices that are closest to those in the box's OVF file.
 *
 * ESSAIM_TEST_BOX names a box to boot instead, which may be for another architecture.
 */
import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { copyFileSync, chmodSync, globSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { ROOT, eventually, runCommand, type CommandResult } from '../kit/cluster.ts'
import { startArchiveProxy } from './archive.ts'
import { COMMAND_TIMEOUT_MS, TIMEOUT_MS } from './machines.ts'

const directory = process.env['ESSAIM_TEST_DIRECTORY']!
const givenBox = process.env['ESSAIM_TEST_BOX']
const box = givenBox ?? join(directory, 'virtualbox.box')
const unpacked = join(directory, 'virtualbox')
const [vagrantKey = ''] = globSync(
  '/{usr/share/rubygems-integration/all,opt/vagrant/embedded/gems}/gems/*/keys/vagrant',
)
const ARCHITECTURE = process.arch === 'x64' ? 'amd64' : process.arch
const SSH_PORT = 2222

/** QEMU's options for the values in an OVF file. */
const SIMILAR = new Map([
  ['Debian_64', 'qemu-system-x86_64 -machine pc -vga vmware'],
  ['Debian_arm64', 'qemu-system-aarch64 -machine virt,gic-version=3 -cpu cortex-a72 -device ramfb -device qemu-xhci'],
  ['BIOS', ''],
  ['EFI', '-drive if=pflash,format=raw,readonly=on,file=/usr/share/AAVMF/AAVMF_CODE.fd'],
  ['AHCI', '-device ahci,id=sata -device ide-hd,bus=sata.0,drive=root'],
  ['VirtioSCSI', '-device virtio-scsi-pci -device scsi-hd,drive=root'],
  ['82540EM', '-device e1000,netdev=nat,romfile= -device e1000,netdev=private,romfile='],
])

const shell = (script: string, env: NodeJS.ProcessEnv = {}): Promise<CommandResult> =>
  runCommand('bash', ['-eo', 'pipefail', '-c', script], { env, timeoutMs: COMMAND_TIMEOUT_MS })

function outputOf({ status, stdout, stderr }: CommandResult): string {
  assert.equal(status, 0, stderr)
  return stdout.trim()
}

/** Runs the build with only those programs that a Mac with Docker has too. */
function buildAsOnMac(env: NodeJS.ProcessEnv): Promise<CommandResult> {
  const programs = join(directory, 'mac')
  return shell(
    `mkdir -p ${programs}; ln -sf $(which cat dirname docker id sed tar) ${programs}
    PATH=${programs} ${ROOT}/deploy/vagrant/box/build.sh virtualbox ${ARCHITECTURE} ${vagrantKey}.pub >${directory}/virtualbox.box`,
    env,
  )
}

function ssh(script: string): Promise<CommandResult> {
  const options = ['StrictHostKeyChecking=no', 'UserKnownHostsFile=/dev/null', 'BatchMode=yes', 'ConnectTimeout=60']
  const login = ['-i', join(directory, 'key'), '-p', String(SSH_PORT), 'vagrant@127.0.0.1']
  return runCommand('ssh', [...options.flatMap((option) => ['-o', option]), ...login, 'sudo bash -es'], {
    input: script,
    timeoutMs: TIMEOUT_MS,
  })
}

/** Returns the command that starts a machine like the one in the OVF file. It has the adapter that Vagrant adds. */
function toQemuCommand(ovf: string): readonly string[] {
  const values = [
    / OSType="(\w+)"/.exec(ovf)?.[1],
    /<Firmware type="(\w+)"/.exec(ovf)?.[1] ?? 'BIOS',
    /<StorageController .*?type="(\w+)"/.exec(ovf)?.[1],
    /<Adapter .*?type="(\w+)"/.exec(ovf)?.[1],
  ]
  return [
    ...values.map((value = '') => SIMILAR.get(value) ?? assert.fail(`QEMU has nothing like "${value}"`)),
    `-m 512 -display none -serial file:${unpacked}/console.log`,
    `-drive if=none,id=root,snapshot=on,format=vmdk,file=${unpacked}/${/ovf:href="(.+?)"/.exec(ovf)?.[1]}`,
    `-netdev user,id=nat,hostfwd=tcp:127.0.0.1:${SSH_PORT}-:22 -netdev hubport,id=private,hubid=0`,
  ]
    .join(' ')
    .split(/ +/)
}

test('without Docker and Debian’s tools, the build says what to install', async () => {
  const { status, stderr } = await buildAsOnMac({ DOCKER_HOST: 'unix:///nonexistent' })
  assert.match(stderr, /Start Docker[^]*apt-get install mmdebstrap/)
  assert.equal(status, 1)
})

if (givenBox === undefined)
  test('Docker builds the box, and keeps no container', async (context) => {
    const port = await startArchiveProxy(directory)
    const env = { DOCKER_HOST: `unix://${directory}/docker.sock`, DOCKER_CONFIG: directory }
    const proxies = { default: { httpProxy: `http://172.17.0.1:${port}` } }
    writeFileSync(join(directory, 'config.json'), JSON.stringify({ proxies }))
    const dockerd = spawn('dockerd', ['--host', env.DOCKER_HOST, '--data-root', join(directory, 'docker')], {
      stdio: 'ignore',
    })
    const exit = once(dockerd, 'exit')
    context.after(async () => {
      dockerd.kill()
      await exit
    })
    await eventually('dockerd', async () => (await shell('docker version', env)).status === 0, TIMEOUT_MS)
    // No registry is reachable, so Debian's base image is made here.
    const base = `http_proxy=http://127.0.0.1:${port} mmdebstrap --variant=minbase bookworm`
    outputOf(await shell(`${base} | docker import - debian:12-slim`, env))

    outputOf(await buildAsOnMac(env))
    assert.equal(outputOf(await shell('docker ps --all --quiet', env)), '')
  })

test('Vagrant accepts the box for VirtualBox', async () => {
  const add = `vagrant box add --name trial --provider virtualbox ${box}; vagrant box list; vagrant box remove trial`
  assert.match(outputOf(await shell(add)), /^trial +\(virtualbox, 0\b/m)
})

test('the disk boots with devices like VirtualBox’s, and Vagrant’s key logs in', async (context) => {
  mkdirSync(unpacked)
  outputOf(await shell(`tar --extract --file ${box} --directory ${unpacked}`))
  copyFileSync(vagrantKey, join(directory, 'key'))
  chmodSync(join(directory, 'key'), 0o600)
  const ovf = readFileSync(join(unpacked, 'box.ovf'), 'utf8')
  const [program = '', ...options] = toQemuCommand(ovf)
  const qemu = spawn(program, options, { stdio: ['ignore', 'inherit', 'inherit'] })
  const exit = once(qemu, 'exit')
  context.after(() => {
    qemu.kill()
    console.log(readFileSync(join(unpacked, 'console.log'), 'utf8'))
  })

  await eventually('the login', async () => qemu.exitCode !== null || outputOf(await ssh('true')) === '', TIMEOUT_MS)
  const facts = `systemctl is-system-running --wait || systemctl --failed
    ls /sys/class/net | xargs
    blockdev --getsize64 /dev/sda
    stat --format '%U %a' /etc/shadow /usr/bin/sudo
    grep nameserver /etc/resolv.conf`
  assert.deepEqual(outputOf(await ssh(facts)).split('\n'), [
    'running',
    'eth0 eth1 lo',
    /ovf:capacity="(\d+)"/.exec(ovf)?.[1],
    'root 640',
    'root 4755',
    'nameserver 10.0.2.3',
  ])
  await ssh('poweroff')
  assert.deepEqual(await exit, [0, null])
})
