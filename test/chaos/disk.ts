/**
 * A machine's own disk: ext4 in a file. It can fill up, fail, hang and be copied, and it loses unsynced data in a power
 * cut.
 */
import assert from 'node:assert/strict'
import type { Host } from '../../deploy/hosts/index.ts'
import { eventually, runCommand } from '../kit/cluster.ts'

async function run(file: string, ...args: readonly string[]): Promise<string> {
  const { status, stdout, stderr } = await runCommand(file, args)
  assert.equal(status, 0, `${file} ${args.join(' ')}: ${stderr}`)
  return stdout
}

export class Disk {
  readonly #image: string
  readonly #directory: string
  readonly #size: string
  #host: Host | undefined
  #isHung = false

  /** @param directory where the machine mounts the disk @param size such as `512M` */
  constructor(directory: string, size: string) {
    this.#size = size
    this.#directory = directory
    this.#image = `${directory}.ext4`
  }

  async format(): Promise<void> {
    await run('mkfs.ext4', '-q', '-b', '4096', '-m', '0', this.#image, this.#size)
  }

  /** Checks and mounts the disk, as a boot does. Only the host sees the mount. */
  async mount(host: Host): Promise<void> {
    // Its status is not 0 after a repair.
    await runCommand('e2fsck', ['-y', this.#image])
    await host.run(['mount', '--mkdir', '-o', 'loop,errors=remount-ro', this.#image, this.#directory])
    this.#host = host
  }

  /** Waits until the kernel has unmounted the disk of a host that was killed. */
  async unmounted(): Promise<void> {
    this.#host = undefined
    await eventually('the disk to be unmounted', async () => (await run('losetup', '--associated', this.#image)) === '')
  }

  /** Makes the disk read-only until the next mount, as an I/O error does. Data that was not synced is lost. */
  async fail(): Promise<void> {
    // The command is refused if the disk has failed already.
    await this.#shell('mount -o remount,abort "$0" || ! touch "$0"')
  }

  /** Blocks every write until `resume`. A blocked process cannot be killed, so call that in any case. */
  async hang(): Promise<void> {
    await this.#shell('mountpoint -q "$0" && fsfreeze --freeze "$0"')
    this.#isHung = true
  }

  async resume(): Promise<void> {
    if (!this.#isHung) return
    this.#isHung = false
    await this.#shell('fsfreeze --unfreeze "$0"')
  }

  /** Takes all free space. Call it again to take what was freed meanwhile. */
  async fill(): Promise<void> {
    await this.#shell(`fallocate --length ${this.#size} "$0/filler"; ! cat /dev/zero >>"$0/filler"`)
  }

  async makeRoom(): Promise<void> {
    await this.#shell('rm -f "$0/filler"')
  }

  /** Copies the mounted disk, as a snapshot of a virtual machine does. */
  async copyTo(other: Disk): Promise<void> {
    const copy = `cp --sparse=always '${this.#image}' '${other.#image}'`
    await this.#shell(`trap 'fsfreeze --unfreeze "$0"' EXIT; fsfreeze --freeze "$0" && ${copy}`)
  }

  async #shell(script: string): Promise<void> {
    assert(this.#host, 'the disk is not mounted')
    await this.#host.run(['sh', '-c', script, this.#directory])
  }
}
