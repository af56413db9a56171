/**
 * While the kernel replaces a table, a packet can find a map empty. That lasts microseconds, so these tests empty the
 * map for longer. Connections may then be delayed, but must not fail.
 */
import assert from 'node:assert/strict'
import { it } from 'node:test'
import { setTimeout as delay } from 'node:timers/promises'
import { sh } from './hosts.ts'
import { NODE, started, VIP } from './one-node.ts'

/** Long enough for a client to send its first packet. */
const EMPTY_MS = 300

for (const [map, place] of [
  ['e_zones', 'web'],
  ['e_marks', 'web'],
  ['e_pub', 'host'],
  ['e_target_ports', 'host'],
  ['e_vips', 'client'],
] as const) {
  it(`open and new connections survive a moment in which ${map} is empty`, async (t) => {
    const { lab, host, web, client } = await started(t, NODE)
    const [from, address, port] = place === 'client' ? [client, VIP, 80] : [lab.outside, NODE, 8080]
    const held = await lab.hold(from, address, port)
    const caller = lab.caller(from)
    const call = (): Promise<string> => caller(`tcp ${address} ${port}`)
    const response = await call()
    assert.match(response, /^web /)
    // The plane owns the host's table.
    await host.kill()

    const nft = `nsenter --net=${{ web, client, host: host.netns }[place]} nft`
    const [, elements] = /elements = (\{[^}]*\})/.exec(sh(`${nft} list map ip essaim ${map}`)) ?? []
    sh(`${nft} flush map ip essaim ${map}`)
    held.say('?')
    const responses = Promise.all([held.line(), call()])
    await delay(EMPTY_MS)
    sh(`${nft} 'add element ip essaim ${map} ${elements!}'`)
    assert.deepEqual(await responses, [response, response])
  })
}

it('a packet that connection tracking does not match does not reset a connection through the mesh', async (t) => {
  const { lab, host } = await started(t, NODE)
  const held = await lab.hold(lab.outside, NODE, 8080)
  host.sh("nft 'add table ip once; add chain ip once pre { type filter hook prerouting priority raw; }'")
  host.sh('nft add rule ip once pre tcp dport 8080 limit rate 1/hour burst 1 packets notrack')
  held.say('?')
  assert.match(await held.line(), /^web /)
})
