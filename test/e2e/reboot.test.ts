/** After a reboot, containers start when what they need is there. */
import { after, before, test } from 'node:test'
import { TestCluster, eventually, type TestHost } from '../kit/cluster.ts'

const IMAGE = 'reboot:1'

let cluster: TestCluster
let m1: TestHost
let w1: TestHost

before(async () => {
  cluster = await TestCluster.start({ name: 'e2boot', hosts: ['m1', 'w1'] })
  m1 = cluster.host('m1')
  w1 = cluster.host('w1')
  await cluster.formSwarm(['m1'])
  await cluster.importDemoImage(IMAGE)
})
after(async () => cluster[Symbol.asyncDispose]())

const stateOf = (name: string): Promise<string> => w1.docker('inspect', '-f', '{{.State.Status}}', name)

test("a container with a restart policy starts when its overlay, its host address or its neighbour's network is back", async () => {
  const addAddress = (): Promise<string> => w1.host.run(['ip', 'address', 'add', '192.0.2.7/24', 'dev', 'eth0'])
  await addAddress()
  await m1.docker('network', 'create', '--driver', 'overlay', '--attachable', 'shared')
  const containers = {
    attached: ['--restart', 'always', '--network', 'shared'],
    bound: ['--restart', 'on-failure:1', '--publish', '192.0.2.7:8080:80'],
    guest: ['--restart', 'unless-stopped', '--network', 'container:bound', '--entrypoint', 'top'],
  }
  for (const [name, flags] of Object.entries(containers))
    await w1.docker('run', '--detach', '--name', name, ...flags, IMAGE, ...(name === 'guest' ? ['-b'] : []))
  await w1.host.kill()
  await cluster.startAgain(w1)
  await eventually('three failed starts', async () => w1.log().split('cannot assign requested address').length > 3)
  await addAddress()
  for (const name of Object.keys(containers))
    await eventually(`${name} to run`, async () => (await stateOf(name)) === 'running')
  await w1.docker('rm', '--force', ...Object.keys(containers))
})
