/**
 * Measures what a task that keeps crashing makes a manager write. The result is scaled to one crash in 5 s.
 *
 * The data root is an ext4 with a journal on a loop device, which counts its sectors. The kernel's figure for a process
 * is no substitute: it leaves out the journal, and counts a whole folio of up to 2 MB for one changed block.
 */
import { execFileSync } from 'node:child_process'
import { readFileSync } from 'node:fs'
import { basename, join } from 'node:path'
import { setTimeout as delay } from 'node:timers/promises'
import { PRODUCT, TestCluster, type TestHost } from '../../kit/cluster.ts'
import { readSpent } from './memory-of.ts'
import { row, type Row } from './rows.ts'

const CRASHES_PER_HOUR = 720
/** By then, each new task replaces an old one, and the history folds the failures. */
const WARM_UP_CRASHES = 7

/** Returns the path of the new disk's statistics. */
async function moveToOwnDisk(host: TestHost, product: string): Promise<string> {
  await host.killDaemon('SIGTERM')
  const image = join(host.host.stateDir, 'disk')
  execFileSync('mkfs.ext4', ['-q', '-b', '4096', '-E', 'lazy_itable_init=0,lazy_journal_init=0', image, '4G'])
  await host.host.run(['mount', '-o', 'loop', image, host.dataRoot])
  host.product = product
  await host.startDaemon()
  const device = await host.host.run(['findmnt', '--noheadings', '--output=SOURCE', host.dataRoot])
  return `/sys/block/${basename(device.trim())}/stat`
}

async function measure(cluster: TestCluster, host: TestHost, product: string, crashes: number) {
  const statistics = await moveToOwnDisk(host, product)
  await cluster.importDemoImage('demo:1', [host])
  await host.docker('swarm', 'init', '--advertise-addr', host.address)
  await host.docker('network', 'create', '--driver=overlay', 'net')
  const events = host.spawnDocker('events', '--filter=type=container', '--filter=event=die', '--format=.')
  let ended = 0
  events.stdout?.on('data', (chunk: Buffer) => (ended += chunk.length / 2))
  const flags = ['--detach', '--network=net', '--no-healthcheck', '--restart-delay=4s']
  await host.docker('service', 'create', ...flags, 'demo:1', 'sh', '-c', 'echo failed; sleep 1; exit 1')
  const pid = await host.daemonPid()
  const readAfter = async (count: number): Promise<readonly number[]> => {
    while (ended < count) await delay(100)
    return [Number(readFileSync(statistics, 'utf8').trim().split(/ +/)[6]) * 512, readSpent(pid).writtenBytes]
  }
  const before = await readAfter(WARM_UP_CRASHES)
  const after = await readAfter(WARM_UP_CRASHES + crashes)
  events.kill()
  return after.map((bytes, index) => (((bytes - before[index]!) / crashes) * CRASHES_PER_HOUR) / 1e6)
}

/** @param peer the directory of another build */
export async function measureCrashLoop(seconds: number, peer: string | undefined): Promise<readonly Row[]> {
  const products = peer === undefined ? [PRODUCT] : [PRODUCT, peer]
  const hosts = products.map((_, index) => `m${index}`)
  await using cluster = await TestCluster.start({ name: 'bhis', prefix: '198.18.153', hosts })
  const [ours = [], other = []] = await Promise.all(
    cluster.hosts.map((host, index) => measure(cluster, host, products[index]!, Math.ceil(seconds / 5))),
  )
  return ['all writes to the disk', "essaimd's write_bytes"].map((name, index) =>
    row(`a crash every 5 s: ${name}`, ours[index]!, 'MB/h', other[index]),
  )
}
