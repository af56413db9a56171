/** The source addresses that a task sees on its published port. It drops those of its own overlays as forged. */
import assert from 'node:assert/strict'
import { it } from 'node:test'
import { sh } from './hosts.ts'
import { CLIENT, NODE, started, stateWith } from './one-node.ts'

for (const [advertised, seen] of [
  [NODE, NODE],
  ['203.0.113.5', '203.0.113.5'],
  ['127.0.0.1', '192.0.0.8'],
  ['fd00:198::11', '192.0.0.8'],
] as const) {
  it(`a task reaches a published port of its own node, which advertises ${advertised}`, async (t) => {
    const { lab, client } = await started(t, advertised)
    for (const transport of ['tcp', 'udp'] as const)
      assert.deepEqual(await lab.ask(client, transport, NODE, 8080), [`web ${seen}`])
  })
}

it("a connection that has the task's own address, as with earlier versions, continues after an upgrade", async (t) => {
  const { lab, host, web, client } = await started(t, NODE)
  await host.kill()
  host.sh('nft flush chain ip essaim e_post')
  const rules = (): string => sh(`nsenter --net=${web} nft -a list table ip essaim`)
  const [, chain, handle] = /chain (\w+) \{[^}]*ip saddr 10\.0\.1\.0\/24 .*drop # handle (\d+)/.exec(rules()) ?? []
  sh(`nsenter --net=${web} nft delete rule ip essaim ${chain!} handle ${handle!}`)
  const held = await lab.hold(client, NODE, 8080)
  await host.start()
  await host.call('program', [{ ...stateWith(NODE), sequence: 2 }])
  assert.match(rules(), /ip saddr 10\.0\.1\.0\/24 .*drop/)
  held.say('?')
  assert.equal(await held.line(), `web ${CLIENT}`)
})

it("a machine on the LAN can use the address of another machine, or of another node's bridge network", async (t) => {
  const { lab, host, server } = await started(t, NODE)
  // Like most nodes, this one has a route to every address.
  host.sh('ip route add default via 198.18.0.10')
  for (const source of ['198.18.0.99', '172.30.0.2']) {
    sh(`nsenter --net=${lab.outside} sh -c 'echo | socat -u - UDP4:${NODE}:8080,bind=${source},ip-transparent'`)
    assert.equal(await server.line(), source)
  }
})
