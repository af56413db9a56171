/** The kernel's part of a replicated volume's lease. */
import assert from 'node:assert/strict'
import { after, before, test } from 'node:test'
import type { FenceChange, SandboxState } from '../../../src/overlay/index.ts'
import { eventually } from '../../kit/cluster.ts'
import { addressOf, Lab, sandboxRequest, tried, type Host } from './hosts.ts'

const LONG_MS = 600_000
const request = sandboxRequest('db', ['bridge'])
const { containerId } = request
let lab: Lab
let host: Host
let db: SandboxState

before(async () => {
  lab = new Lab(1)
  host = lab.hosts[0]!
  await host.start()
  db = await host.plane.createSandbox(request)
  await lab.server(db.netnsPath, 'db')
})
after(() => lab.close())

async function change(...changes: readonly FenceChange[]): Promise<void> {
  for (const each of changes) assert.deepEqual(await host.plane.changeFences([each]), [undefined])
}
const start = (timer: string, timeoutMs: number): FenceChange => ({ containerId, do: 'start', timer, timeoutMs })
const use = (timer: string, ...unusedTimers: string[]): FenceChange => ({ containerId, do: 'use', timer, unusedTimers })

const responds = (netns: string, address: string): boolean =>
  tried(`echo '?' | nsenter --net=${netns} socat -T 1 - TCP:${address}:80,connect-timeout=1,shut-none 2>&1`).startsWith(
    'db',
  )
const isOpen = async (): Promise<boolean> => responds(host.netns, addressOf(db))

test('a fence passes packets only while the timer that it uses runs, also when the plane is dead', async () => {
  await change(start('a', LONG_MS), use('a'), start('b', 1))
  await eventually('packets to pass, because the ended timer is not in use', isOpen)

  await change(start('c', 2_000), use('c', 'a', 'b'))
  await host.kill()
  await eventually('the fence to close', async () => !(await isOpen()))
  await eventually('loopback to work', async () => responds(db.netnsPath, '127.0.0.1'))

  await host.start()
  assert.equal(await isOpen(), false, 'the start of a new plane has opened the fence')
  await change(start('d', LONG_MS))
  assert.equal(await isOpen(), false, 'a timer has an effect before it is used')
  await change(use('d'))
  await eventually('the fence to open again', isOpen)
})

test('a closed fence that is removed lets packets pass, and leaves no table', async () => {
  await change(start('e', 1), use('e'))
  await eventually('the fence to close', async () => !(await isOpen()))
  await change({ containerId, do: 'remove' })
  await eventually('packets to pass', isOpen)
  assert.doesNotMatch(tried(`nsenter --net=${db.netnsPath} nft list tables`), /fence/)
})
