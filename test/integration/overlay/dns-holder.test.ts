import assert from 'node:assert/strict'
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs'
import { it } from 'node:test'
import { DescriptorQueue } from '../../../src/overlay/linux/descriptor-queue.ts'
import { openBoundSocket } from '../../../src/overlay/linux/sockets.ts'
import { eventually } from '../../kit/cluster.ts'
import { Lab, networkRequest, sandboxRequest, sh, tried, type Host } from './hosts.ts'
import { withoutTraffic } from '../../kit/rules-text.ts'

/** Returns the number of bytes that wait in the namespace's UDP sockets. */
const waiting = (netns: string): number =>
  [...sh(`nsenter --net=${netns} cat /proc/net/udp`).matchAll(/^ *\d+: 0B00007F:\w+ \S+ \w+ \w+:(\w+)/gm)].reduce(
    (sum, match) => sum + Number.parseInt(match[1]!, 16),
    0,
  )

async function untilQueued(netns: string): Promise<void> {
  // Each check takes some milliseconds, so no pause is needed. If the query never arrives, the test's client has
  // failed.
  for (let look = 0; look < 2_000; look += 1) {
    if (waiting(netns) > 0) return
    await new Promise((resolve) => setImmediate(resolve))
  }
  assert.fail('no query came')
}

async function started(host: Host): Promise<readonly ReturnType<typeof sandboxRequest>[]> {
  await host.start()
  await host.plane.createNetwork(networkRequest('front'))
  const requests = ['one', 'two', 'three', 'four', 'five', 'six'].map((name) => sandboxRequest(name, ['front']))
  for (const request of requests) await host.plane.createSandbox(request)
  return requests
}

/** A killed process needs a moment to exit. */
const ended = (host: Host): Promise<true> => eventually('no holder', () => Promise.resolve(host.holders().length === 0))

it('the embedded DNS lets DNS queries wait while no daemon is there, by UDP and by TCP', async () => {
  const lab = new Lab(1)
  try {
    const host = lab.hosts[0]!
    const requests = await started(host)
    const states = await host.plane.sandboxes()
    const at = states[0]!.netnsPath
    const rules = withoutTraffic(sh(`nsenter --net=${at} nft list ruleset`))
    const [holder] = host.holders()
    assert.ok(holder !== undefined)
    await host.kill()
    const asking = lab.companion(at, ['timeout', '60', 'busybox', 'nslookup', '-type=a', 'two', '127.0.0.11'])
    const port = /tcp dport 53 dnat to 127\.0\.0\.11:(\d+)/.exec(rules)![1]!
    const connected = await lab.hold(at, '127.0.0.11', Number(port))
    await untilQueued(at)
    await host.start()
    const lines: string[] = []
    while (lines.at(-1) !== '(ended)') lines.push(await asking.line())
    assert.match(lines.join('\n'), new RegExp(`Address: ${states[1]!.endpoints[0]!.address}`))
    assert.equal(withoutTraffic(sh(`nsenter --net=${at} nft list ruleset`)), rules, 'the same sockets')
    assert.deepEqual(host.holders(), [holder], 'the same holder')
    await connected.end()

    // Restart twice, because adopted sockets must be passed on again.
    await host.kill()
    await host.start()
    assert.equal(lab.resolve(at, 'two'), states[1]!.endpoints[0]!.address)
    for (const request of requests) await host.plane.destroySandbox(request.containerId)
    await ended(host)
    // No socket keeps a namespace alive, so the host ends of the links disappear too.
    await host.plane.removeNetwork('front')
    await host.plane.stop()
    assert.doesNotMatch(host.leftovers(), /veth|br-/)
  } finally {
    await lab.close()
  }
})

it('the embedded DNS restarts when the holder was killed or has stale sockets', async () => {
  const lab = new Lab(1)
  try {
    const host = lab.hosts[0]!
    const requests = await started(host)
    const [first] = host.holders()
    process.kill(first!, 'SIGKILL')
    await host.plane.destroySandbox(requests[5]!.containerId)
    await host.plane.createSandbox(requests[5]!)
    const [second] = host.holders()
    assert.ok(second !== undefined && second !== first)
    await host.kill()
    process.kill(second, 'SIGKILL')
    await host.start()
    const states = await host.plane.sandboxes()
    const two = states.find((state) => state.containerId === requests[1]!.containerId)
    assert.equal(
      lab.resolve(states[0]!.netnsPath, 'two'),
      two!.endpoints[0]!.address,
      'without a holder new sockets are made',
    )
    await host.kill()
    // The container and its namespace are removed while no daemon runs.
    const gone = states[2]!
    sh(`umount ${gone.netnsPath} && rm ${gone.netnsPath}`)
    await host.start()
    assert.equal((await host.plane.sandboxes()).length, 5)
    // The loss of a holder that an earlier process started is also detected.
    const [third] = host.holders()
    process.kill(third!, 'SIGKILL')
    await host.plane.createSandbox(sandboxRequest('seven', ['front']))
    const [fourth] = host.holders()
    assert.ok(fourth !== undefined && fourth !== third)
    for (const state of await host.plane.sandboxes()) await host.plane.destroySandbox(state.containerId)
    await host.plane.removeNetwork('front')
    await host.plane.stop()
    await ended(host)
    assert.doesNotMatch(tried(`nsenter --net=${host.netns} ip -o link`), /veth[0-9a-f]{7}|br-/)
  } finally {
    await lab.close()
  }
})

it('the embedded DNS knows the holder that an earlier process was still starting', async () => {
  const lab = new Lab(1)
  const path = process.env['PATH']
  try {
    const host = lab.hosts[0]!
    const bin = `${host.directory}/bin`
    mkdirSync(bin)
    sh(`mkfifo ${bin}/go`)
    // Delay the first shell, as a busy machine would.
    writeFileSync(
      `${bin}/sh`,
      `#!/bin/sh\nif mkdir ${bin}/late 2>/dev/null; then read go <${bin}/go; fi\nexec /bin/sh "$@"\n`,
      { mode: 0o755 },
    )
    process.env['PATH'] = `${bin}:${path}`
    await started(host)
    process.env['PATH'] = path
    const [late] = host.holders()
    assert.ok(late !== undefined)
    await host.kill()
    await host.start()
    writeFileSync(`${bin}/go`, '\n')
    await eventually('the late one to hold', () =>
      Promise.resolve(readFileSync(`/proc/${late}/comm`, 'utf8') === 'sleep\n'),
    )
    assert.deepEqual(host.holders(), [late], 'no second one')
    for (const { containerId } of await host.plane.sandboxes()) await host.plane.destroySandbox(containerId)
    await ended(host)
  } finally {
    process.env['PATH'] = path
    await lab.close()
  }
})

it('the embedded DNS removes one socket from a full queue and keeps the others', () => {
  const queue = DescriptorQueue.create()
  const { fd } = openBoundSocket('udp', '127.0.0.1', 0)
  const parked: string[] = []
  const park = (name: string): void => {
    queue.put({ name, fds: [fd, fd] })
    parked.push(name)
  }
  assert.throws(
    () => {
      for (let at = 0; at < 10_000; at += 1) park(`container ${at}`)
    },
    { code: 'kernel-refused' },
  )
  assert.ok(parked.length > 900, `${parked.length} fit`)
  queue.walk(({ name }) => (name === 'container 7' ? 'drop' : 'keep'))
  park('another')
  assert.throws(() => park('one too many'), { code: 'kernel-refused' })
  const found: string[] = []
  queue.walk(({ name }) => {
    found.push(name)
    return 'keep'
  })
  assert.deepEqual(
    found,
    parked.filter((name) => name !== 'container 7'),
  )
  queue.close()
})

it('the embedded DNS starts no holder that the next process could not find', async () => {
  const lab = new Lab(1)
  try {
    const host = lab.hosts[0]!
    mkdirSync(`${host.directory}/exec/dns-holder.json`, { recursive: true })
    const [first, second] = await started(host)
    await ended(host)
    const [one] = await host.plane.sandboxes()
    assert.match(lab.resolve(one!.netnsPath, second!.containerName), /^\d/, `${first!.containerName} has its resolver`)
  } finally {
    await lab.close()
  }
})

it('the embedded DNS responds after a crash during a start that created new sockets', async () => {
  const lab = new Lab(1)
  try {
    const host = lab.hosts[0]!
    await host.start()
    await host.plane.createNetwork(networkRequest('front'))
    for (const name of ['one', 'two']) await host.plane.createSandbox(sandboxRequest(name, ['front']))
    const states = await host.plane.sandboxes()
    // Each container needs steps for two sockets, the queues and their contents. Kill at each step of the second
    // container, and at the next step.
    for (let dieAfter = 5; dieAfter <= 9; dieAfter += 1) {
      await host.kill()
      for (const holder of host.holders()) process.kill(holder, 'SIGKILL')
      await assert.rejects(host.start({ dieAfter }), { code: 'ended' })
      await host.kill()
      await host.start()
      for (const { netnsPath } of states)
        assert.equal(lab.resolve(netnsPath, 'one'), states[0]!.endpoints[0]!.address, `after ${dieAfter} steps`)
    }
    for (const { containerId } of states) await host.plane.destroySandbox(containerId)
    await ended(host)
  } finally {
    await lab.close()
  }
})
