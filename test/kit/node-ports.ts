/** The ports of a host that the kernel chose. */
import assert from 'node:assert/strict'
import type { TestHost } from './cluster.ts'

/** Returns the port on which essaimd serves blobs to other nodes. */
export async function portOfBlobs(host: TestHost): Promise<number> {
  const pid = await host.daemonPid()
  const lines = (await host.host.run(['ss', '--listening', '--tcp', '--numeric', '--processes', '--no-header'])).split(
    '\n',
  )
  const ports = lines
    .filter((line) => line.includes(`pid=${pid},`))
    .map((line) => new RegExp(`${host.address.replaceAll('.', '\\.')}:(\\d+)`).exec(line)?.[1])
  const found = ports.filter((port) => port !== undefined).map(Number)
  assert.equal(found.length, 1, lines.join('\n'))
  return found[0] ?? 0
}
