/** Runs load-client.ts beside the hosts of a test cluster. */
import { spawn } from 'node:child_process'
import { constants, setPriority } from 'node:os'
import { join } from 'node:path'
import { ROOT, type TestCluster } from './cluster.ts'
import type { LoadResult } from './load-client.ts'

export const REQUESTS_PER_SECOND = 500
const KEPT_CONNECTIONS = 12
/** Above this number, the machine is too busy for the rate. More requests would queue up until they look lost. */
const MAX_OUTSTANDING = 100
/**
 * busybox's httpd queues nine connections, and its kernel drops further ones. On a busy machine, more concurrent
 * requests would be lost by the application, and not by the cluster.
 */
export const MAX_OUTSTANDING_FOR_HTTPD = 8

/** Sends requests to the URLs in turn. `stop` returns the results. */
export function startLoad(
  cluster: Pick<TestCluster, 'network'>,
  urls: readonly string[],
  perSecond = REQUESTS_PER_SECOND,
  maxOutstanding = MAX_OUTSTANDING,
): Disposable & { stop(): Promise<LoadResult> } {
  const [file, ...args] = cluster.network.enterOutside([
    process.execPath,
    join(ROOT, 'test/kit/load-client.ts'),
    String(perSecond),
    String(KEPT_CONNECTIONS),
    String(maxOutstanding),
    ...urls,
  ])
  const client = spawn(file, args, { stdio: ['pipe', 'pipe', 'inherit'] })
  // Real clients have their own machines. This one must keep up its rate while the cluster takes all cores.
  setPriority(client.pid!, constants.priority.PRIORITY_HIGH)
  let output = ''
  client.stdout.on('data', (chunk: Buffer) => (output += chunk.toString()))
  const ended = new Promise<void>((resolve) => client.on('close', () => resolve()))
  return {
    async stop() {
      client.stdin.end()
      await ended
      return JSON.parse(output) as LoadResult
    },
    [Symbol.dispose]: () => void client.kill('SIGKILL'),
  }
}
