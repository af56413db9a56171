/** Gives the hosts of a test cluster disks that can fail, and watches their conditions. */
import assert from 'node:assert/strict'
import type { Node } from '../../src/shared/api-types/cluster.ts'
import { endsWithin, systemClock } from '../../src/shared/base/clock.ts'
import { Disk } from '../chaos/disk.ts'
import { eventually, type TestHost } from './cluster.ts'

export const IMAGE = 'essaim/demo:1'

/** Restarts a new host with an empty data root on its own disk. */
export async function giveDisk(host: TestHost, size = '512M'): Promise<Disk> {
  const disk = new Disk(host.dataRoot, size)
  await host.killDaemon('SIGTERM')
  await disk.format()
  await disk.mount(host.host)
  await host.startDaemon()
  return disk
}

/** A request to a blocked daemon never returns, and the disk must not stay frozen. */
const LONGEST_HANG_MS = 200_000

/** Runs `work` while the disk hangs. */
export async function whileHung(disk: Disk, work: () => Promise<void>): Promise<void> {
  await disk.hang()
  try {
    assert(await endsWithin(systemClock(), LONGEST_HANG_MS, work()), 'the test has hung with the disk')
  } finally {
    await disk.resume()
  }
}

/** Waits until the node is ready and has exactly these conditions. */
export async function untilConditions(manager: TestHost, { name }: TestHost, kinds: readonly string[]): Promise<void> {
  await eventually(`${name} to have the conditions [${kinds.join()}]`, async () => {
    const { Status } = (await manager.api('GET', `/nodes/${name}`)).body as Node
    assert.deepEqual([Status.State, ...(Status.Conditions ?? []).map(({ Kind }) => Kind)], ['ready', ...kinds])
    return true
  })
}

export function createService(manager: TestHost, name: string, ...args: readonly string[]): Promise<string> {
  return manager.docker('service', 'create', '--detach', '--no-resolve-image', '--name', name, ...args)
}
