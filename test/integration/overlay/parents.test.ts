/**
 * Parent interfaces that the plane creates for macvlan networks. On a kernel without VLAN or dummy interfaces, this
 * tests the refusal; `npm run test:vm` has a kernel with both.
 */
import assert from 'node:assert/strict'
import { after, before, test } from 'node:test'
import { Lab, networkRequest, sandboxRequest, sh } from './hosts.ts'

const lab = new Lab(1)
const host = lab.hosts[0]!

before(async () => {
  host.sh('ip link add lan0 up type veth peer name lan1')
  host.sh('ip link set lan1 up')
  await host.start()
})
after(() => lab.close())

const macvlan = (name: string, parent: string, subnet: string): Promise<unknown> =>
  host.plane.createNetwork(networkRequest(name, { driver: 'macvlan', options: { parent }, subnets: [{ subnet }] }))

function canAdd(link: string): boolean {
  try {
    host.sh(`ip link add ${link} 2>/dev/null`)
    return true
  } catch {
    return false
  }
}

test('a VLAN interface exists as long as a network needs it', async () => {
  if (!canAdd('link lan0 name lan0.60 type vlan id 60'))
    return assert.rejects(macvlan('one', 'lan0.50', '10.50.0.0/24'), {
      code: 'kernel-feature-missing',
      message: /8021q/,
    })
  await macvlan('one', 'lan0.50', '10.50.0.0/24')
  await macvlan('two', 'lan0.50', '10.51.0.0/24')
  await macvlan('own', 'lan0.60', '10.60.0.0/24')
  await host.kill()
  host.sh('ip link delete lan0.50')
  await host.start()
  await host.plane.removeNetwork('two')
  host.sh('ip link add link lan1 name router up type vlan id 50')
  host.sh('ip address add 10.50.0.1/24 dev router')
  const { netnsPath, containerId } = await host.plane.createSandbox(sandboxRequest('tagged', ['one']))
  assert.match(sh(`nsenter --net=${netnsPath} busybox ping -c 1 10.50.0.1`), /1 packets received/)
  await host.plane.destroySandbox(containerId)
  for (const name of ['one', 'own']) await host.plane.removeNetwork(name)
  assert.deepEqual(host.sh('ip -br link').match(/lan0\.\d+/g), ['lan0.60'])
})

test('without a parent, containers reach only each other', async () => {
  if (!canAdd('probe type dummy'))
    return assert.rejects(macvlan('closed', '', '10.52.0.0/24'), { code: 'kernel-feature-missing', message: /dummy/ })
  await macvlan('closed', '', '10.52.0.0/24')
  const first = await host.plane.createSandbox(sandboxRequest('first', ['closed']))
  const second = await host.plane.createSandbox(sandboxRequest('second', ['closed']))
  assert.match(
    sh(`nsenter --net=${first.netnsPath} busybox ping -c 1 ${second.endpoints[0]!.address}`),
    /1 packets received/,
  )
  assert.doesNotMatch(sh(`nsenter --net=${first.netnsPath} ip route`), /default/)
  for (const { containerId } of [first, second]) await host.plane.destroySandbox(containerId)
  await host.plane.removeNetwork('closed')
  assert.doesNotMatch(host.sh('ip -br link'), /dm-/)
})
