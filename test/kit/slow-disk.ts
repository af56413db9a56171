/**
 * A disk whose write rate can be limited for one process. Uses a loop device and blkio.throttle of cgroup version 1.
 */
import { execFileSync } from 'node:child_process'
import fs from 'node:fs'
import path from 'node:path'
import type { TestHost } from './cluster.ts'

const CONTROLLER = '/sys/fs/cgroup/blkio'
const DISK_MIB = 96

const run = (file: string, ...args: readonly string[]): string => execFileSync(file, args, { encoding: 'utf8' }).trim()

/** Returns why this machine does not support it, or false if it does. */
export function noSlowDisk(): string | false {
  try {
    fs.accessSync(`${CONTROLLER}/blkio.throttle.write_iops_device`, fs.constants.W_OK)
    fs.accessSync('/dev/loop-control', fs.constants.W_OK)
    return false
  } catch {
    return 'no loop devices, or no control of their speed (cgroup 1 blkio)'
  }
}

export class SlowDisk implements Disposable {
  readonly #device: string
  readonly #throttled = new Set<string>()

  private constructor(device: string) {
    this.#device = device
  }

  /** Mounts the disk on `directory` until the host ends. `image` is the path for a new backing file. */
  static async under(host: TestHost, directory: string, image: string): Promise<SlowDisk> {
    fs.writeFileSync(image, '')
    fs.truncateSync(image, DISK_MIB << 20)
    const device = run('losetup', '--find', '--show', image)
    run('mkfs.ext4', '-q', '-O', '^has_journal', device)
    await host.host.run(['mkdir', '-p', directory])
    await host.host.run(['mount', device, directory])
    await host.host.run(['chmod', '0700', directory])
    return new SlowDisk(device)
  }

  /**
   * Limits the writes per second of the process's cgroup. A synced write to a preallocated file counts as one or two.
   */
  slowDown(pid: number, writesPerSecond: number): void {
    const group =
      /^\d+:(?:[^:]*,)?blkio(?:,[^:]*)?:(.*)$/m.exec(fs.readFileSync(`/proc/${String(pid)}/cgroup`, 'utf8'))?.[1] ?? '/'
    const file = path.join(CONTROLLER, group, 'blkio.throttle.write_iops_device')
    this.#throttled.add(file)
    this.#limit(file, writesPerSecond)
  }

  /** Removes the limit. */
  letGo(): void {
    for (const file of this.#throttled) this.#limit(file, 0)
    this.#throttled.clear()
  }

  #limit(file: string, writesPerSecond: number): void {
    const { rdev } = fs.statSync(this.#device)
    fs.writeFileSync(file, `${String(rdev >> 8)}:${String(rdev & 255)} ${String(writesPerSecond)}`)
  }

  [Symbol.dispose](): void {
    // The kernel removes the device after its last unmount.
    run('losetup', '--detach', this.#device)
  }
}
