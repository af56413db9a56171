/** A machine on the LAN uses a node as its gateway to another network of that node. */
import assert from 'node:assert/strict'
import { it, type TestContext } from 'node:test'
import { Lab, sh, type Host } from './hosts.ts'

const PRIVATE_SERVER = '10.77.0.2'

/** Starts a node with a second link, behind which a server listens. */
async function nodeWithTwoLinks(t: TestContext, forwarding: 0 | 1): Promise<{ lab: Lab; node: Host }> {
  const lab = new Lab(2)
  t.after(() => lab.close())
  const [node, server] = lab.hosts as [Host, Host]
  node.sh(`echo ${forwarding} >/proc/sys/net/ipv4/ip_forward
    ip link add eth1 up type veth peer name eth1 netns ${server.name}; ip addr add 10.77.0.1/24 dev eth1`)
  server.sh(`ip link del eth0; ip addr add ${PRIVATE_SERVER}/24 dev eth1; ip link set eth1 up
    ip route add default via 10.77.0.1`)
  sh(`nsenter --net=${lab.outside} ip route add ${PRIVATE_SERVER} via ${node.address}`)
  await Promise.all([lab.server(server.netns, 'private'), node.start()])
  return { lab, node }
}

it('a node does not become a router between its networks, also after a restart', async (t) => {
  const { lab, node } = await nodeWithTwoLinks(t, 0)
  await node.kill()
  await node.start()
  assert.deepEqual(await lab.ask(node.netns, 'tcp', PRIVATE_SERVER, 80), ['private 10.77.0.1'])
  assert.doesNotMatch((await lab.ask(lab.outside, 'udp', PRIVATE_SERVER, 80)).join(), /private/)
})

it('a node that was a router stays one', async (t) => {
  const { lab } = await nodeWithTwoLinks(t, 1)
  assert.deepEqual(await lab.ask(lab.outside, 'udp', PRIVATE_SERVER, 80), ['private 198.18.0.10'])
})
