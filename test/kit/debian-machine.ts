/** Hosts whose root is a temporary overlay on a Debian system. Tests install packages there and inspect the changes. */
import type { ChildProcess } from 'node:child_process'
import { mkdirSync, mkdtempSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import { HostNetwork, removeLeftovers, type Host } from '../../deploy/hosts/index.ts'
import { ROOT, eventually } from './cluster.ts'

/** Path of this checkout on each machine. Writes stay on that machine. */
export const CHECKOUT = '/usr/src/checkout'

export class DebianMachine {
  readonly host: Host
  /** The upper layer, which has all files that the machine has written. */
  readonly layer: string
  readonly root: string
  readonly #logFile: string
  readonly #options: string
  #daemon: ChildProcess | undefined

  private constructor(host: Host, directory: string) {
    this.host = host
    this.layer = join(directory, 'over/up')
    this.root = join(directory, 'over/root')
    this.#logFile = join(directory, 'essaimd.log')
    // Containers run below the host's cgroups, so they end with the host.
    this.#options = `--cgroup-parent ${host.cgroup}/node`
  }

  /** Mounts the machine's root. `system` is the root directory of a Debian system. */
  static async make(host: Host, system: string): Promise<DebianMachine> {
    const machine = new DebianMachine(host, host.stateDir)
    await host.run([
      'sh',
      '-ec',
      `mkdir ${host.stateDir}/over; mount -t tmpfs over ${host.stateDir}/over; cd ${host.stateDir}/over; mkdir up work root
      mount -t overlay -o lowerdir=${system},upperdir=$PWD/up,workdir=$PWD/work root root
      for each in proc sys dev run; do mount --rbind /$each root/$each; done
      for each in hostname hosts resolv.conf; do touch root/etc/$each; mount --bind /etc/$each root/etc/$each; done
      mount -t tmpfs tmp root/tmp; mkdir -p root/var/lib/essaim; mount -t tmpfs data root/var/lib/essaim; chmod 755 root
      mkdir -p checkout checkout-work root${CHECKOUT}; mount -t overlay -o lowerdir=${ROOT},upperdir=$PWD/checkout,workdir=$PWD/checkout-work checkout root${CHECKOUT}`,
    ])
    return machine
  }

  /** Runs a script and returns its output. Rejects if it fails. */
  run(script: string): Promise<string> {
    return this.host.run(['chroot', this.root, 'sh', '-ec', script])
  }

  /** Starts the daemon as the systemd unit does. The options file is missing after a purge. */
  async start(): Promise<void> {
    await this.run(`mkdir -p /etc/default; echo 'ESSAIMD_OPTIONS="${this.#options}"' >/etc/default/essaim`)
    this.#daemon = this.host.spawn(
      ['chroot', this.root, 'sh', '-c', '. /etc/default/essaim; exec /usr/sbin/essaimd $ESSAIMD_OPTIONS'],
      { logFile: this.#logFile },
    )
    await eventually(
      'essaimd of the package to respond',
      async () => (await this.run('curl --silent --unix-socket /run/essaim.sock http://engine/_ping || true')) === 'OK',
    )
  }

  async stop(): Promise<void> {
    await this.run('kill $(cat /run/essaim.pid)')
    await eventually('essaimd to end', async () => this.#daemon?.exitCode !== null)
  }
}

/** Machines m1, m2… at `prefix`.11, .12…, joined by a bridge in a namespace of its own. */
export class DebianMachines implements AsyncDisposable {
  /** A directory that the machines share with the test. */
  readonly directory: string
  readonly network: HostNetwork
  readonly machines: DebianMachine[] = []
  readonly #runDir: string

  private constructor(name: string, prefix: string) {
    this.#runDir = `/run/${name}`
    mkdirSync(this.#runDir, { recursive: true })
    this.directory = mkdtempSync(`/tmp/${name}-`)
    this.network = new HostNetwork({
      name,
      prefix,
      bridge: 'namespace',
      stateDir: this.directory,
      sharedRunDir: this.#runDir,
    })
  }

  static async start(name: string, prefix: string, count: number, system = '/'): Promise<DebianMachines> {
    await removeLeftovers(name)
    const all = new DebianMachines(name, prefix)
    try {
      await all.network.start()
      for (let number = 1; number <= count; number += 1)
        all.machines.push(await DebianMachine.make(await all.network.addHost(`m${number}`, 10 + number), system))
      return all
    } catch (error) {
      await all[Symbol.asyncDispose]()
      throw error
    }
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.network.stop()
    for (const directory of [this.#runDir, this.directory]) rmSync(directory, { recursive: true, force: true })
  }
}
