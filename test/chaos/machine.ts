/** A host with a disk, a clock and an address of its own. */
import assert from 'node:assert/strict'
import { copyFileSync, existsSync, mkdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { removeLeftovers, type Host, type HostNetwork } from '../../deploy/hosts/index.ts'
import { TestHost } from '../kit/cluster.ts'
import { FakeTime } from '../kit/fake-time.ts'
import { Disk } from './disk.ts'
import { memoryForContainers } from '../kit/greedy.ts'

export const DAEMON = /dist\/essaimd\.js/
export const MANAGER = /dist\/manager\.js/
export const CONMON = /^\S*conmon /

/** A machine alternates between two addresses, whose last numbers are this far apart. */
const OTHER_ADDRESS = 100

export class Machine extends TestHost {
  readonly disk: Disk
  readonly #network: HostNetwork
  #time: FakeTime | undefined
  #hasOtherAddress = false

  /** @param product directory with the bin/ and dist/ to run */
  constructor(network: HostNetwork, host: Host, product: string, diskSize = '512M') {
    super(host, join(network.options.sharedRunDir, `${host.name}.sock`), memoryForContainers(512))
    this.disk = new Disk(this.dataRoot, diskSize)
    this.#network = network
    this.product = product
  }

  override get address(): string {
    return `${this.#network.options.prefix}.${this.#number + (this.#hasOtherAddress ? OTHER_ADDRESS : 0)}`
  }

  get #number(): number {
    return Number(this.host.address.split('.')[3])
  }

  /** Path by which this process reaches the machine's data root. */
  get files(): string {
    return `/proc/${this.host.pid}/root${this.dataRoot}`
  }

  /** Returns the body of a GET request to the Engine API. @throws unless the status is 200 */
  async get<T>(path: string): Promise<T> {
    const { status, body } = await this.api('GET', path)
    assert(status === 200, `${this.name} responds to GET ${path} with ${status}: ${JSON.stringify(body)}`)
    return body as T
  }

  /** Returns the pids whose command line matches. */
  processes(pattern: RegExp): readonly number[] {
    return this.host.pids().filter((pid) => pattern.test(readProc(pid, 'cmdline').replaceAll('\0', ' ')))
  }

  override async killDaemon(name: NodeJS.Signals): Promise<void> {
    this.daemon = undefined
    await super.killDaemon(name)
  }

  /** True if essaimd has ended although the test did not stop it. */
  get hasCrashed(): boolean {
    return (this.daemon?.exitCode ?? this.daemon?.signalCode ?? null) !== null
  }

  async powerOff(): Promise<void> {
    this.daemon = undefined
    // Disconnect first, because the kernel would close the connections of a killed process.
    await this.host.setLink(false)
    signal(this.host.pids(), 'SIGSTOP')
    await this.disk.fail()
    await this.host.kill()
    // Cgroups do not survive a real power cut.
    await removeLeftovers(this.host.cgroup.slice(1))
    await this.disk.unmounted()
  }

  /** Boots the machine, but does not start essaimd. */
  async powerOn(): Promise<void> {
    this.host = await this.#network.addHost(this.name, this.#number)
    await this.#time?.install()
    await this.#configureNetwork()
    await this.disk.mount(this.host)
  }

  /** Changes the address, as a new DHCP lease does. */
  async changeAddress(): Promise<void> {
    this.#hasOtherAddress = !this.#hasOtherAddress
    await this.#configureNetwork()
  }

  async #configureNetwork(): Promise<void> {
    const commands = [
      'ip -4 address flush dev eth0',
      `ip address add ${this.address}/24 dev eth0`,
      `ip route replace default via ${this.#network.gateway}`,
    ]
    await this.host.run(['sh', '-ec', commands.join('\n')])
  }

  /** Gives the first boot a new disk. */
  async install(): Promise<void> {
    await this.#configureNetwork()
    await this.disk.format()
    await this.disk.mount(this.host)
  }

  /** Enables `shiftClock`. Call it before essaimd starts. */
  async installClock(): Promise<void> {
    this.#time = new FakeTime(this)
    await this.#time.install()
  }

  /** Sets the date of Essaim's processes to the real one plus `shiftMs`. */
  shiftClock(shiftMs: number): void {
    assert(this.#time, `${this.name} has no clock of its own`)
    this.#time.shift(shiftMs)
  }

  override get logFiles(): readonly string[] {
    return [this.logFile, join(this.files, 'manager.log')]
  }

  copyLogs(directory: string): void {
    mkdirSync(directory, { recursive: true })
    const logs = { essaimd: this.logFile, manager: join(this.files, 'manager.log') }
    for (const [name, file] of Object.entries(logs))
      if (existsSync(file)) copyFileSync(file, join(directory, `${this.name}-${name}.log`))
  }
}

/** Returns a file of `/proc/<pid>`, or '' if the process has exited. */
export function readProc(pid: number, name: string): string {
  try {
    return readFileSync(`/proc/${pid}/${name}`, 'utf8')
  } catch {
    return ''
  }
}

export function signal(pids: readonly number[], name: NodeJS.Signals): void {
  for (const pid of pids) {
    try {
      process.kill(pid, name)
    } catch {
      // It has ended.
    }
  }
}
