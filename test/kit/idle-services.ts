/** Services that scale to zero, for the long test and the benchmark. */
import assert from 'node:assert/strict'
import { setTimeout as delay } from 'node:timers/promises'
import type { DistributionInspect } from '../../src/shared/api-types/images.ts'
import type { Service } from '../../src/shared/api-types/swarm.ts'
import { eventually, PRODUCT, runCommand, type TestCluster, type TestHost } from './cluster.ts'

const IMAGE = 'idle:1'

/** Creates `idle0`, `idle1` and so on, without tasks. Each serves plain HTTP for its name, and says its name. */
export async function createIdleServices(cluster: TestCluster, count: number): Promise<void> {
  const manager = cluster.hosts[0]!
  await cluster.importDemoImage(IMAGE)
  const enabled = await runCommand(`${PRODUCT}/bin/essaim`, ['-H', `unix://${manager.socket}`, 'http', 'enable'])
  assert.equal(enabled.status, 0, enabled.stderr)
  // With a digest, no creation waits for a registry.
  const { body: found } = await manager.api('GET', `/distribution/${IMAGE}/json`)
  const Image = `${IMAGE}@${(found as DistributionInspect).Descriptor.digest}`
  for (let at = 0; at < count; at += 1) {
    const name = `idle${at}`
    const { status, body } = await manager.api('POST', '/services/create', {
      Name: name,
      Labels: {
        'essaim.scale.min': '0',
        'essaim.scale.quiet': '1s',
        'traefik.enable': 'true',
        [`traefik.http.routers.${name}.rule`]: `Host(\`${name}\`)`,
        [`traefik.http.services.${name}.loadbalancer.server.port`]: '80',
      },
      Mode: { Replicated: { Replicas: 0 } },
      TaskTemplate: { ContainerSpec: { Image, Env: [`TASK=${name}`] } },
    })
    assert.equal(status, 201, JSON.stringify(body))
  }
  for (const host of cluster.hosts)
    await eventually(`the routes on ${host.name}`, () => visit(cluster, host, count - 1))
}

/** Sends one request and checks its response. Returns how long it took in milliseconds, as curl measures it. */
export async function visit(cluster: TestCluster, host: TestHost, at: number): Promise<number> {
  const response = await cluster.curl(
    `http://${host.address}/`,
    '-m',
    '120',
    '-H',
    `Host: idle${at}`,
    '-w',
    '%{time_total}',
  )
  assert.match(response, new RegExp(`^task idle${at} `))
  return Number(response.split('\n').at(-1)) * 1_000
}

/** Waits until no service has a replica and no host has a container. The first host must be a manager. */
export async function untilIdle(hosts: readonly TestHost[]): Promise<void> {
  await eventually('all services to stop', async () => {
    await delay(500)
    const services = (await hosts[0]!.api('GET', '/services')).body as Service[]
    const lists = await Promise.all(hosts.map((host) => host.api('GET', '/containers/json?all=1')))
    return (
      services.every((each) => each.ScalingStatus?.Replicas === 0) &&
      lists.every(({ body }) => (body as unknown[]).length === 0)
    )
  })
}
