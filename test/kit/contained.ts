/** Checks on the hosts that tasks have the ids of their stack. A node without user namespaces would run them too. */
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { RUNTIME, type TestCluster } from './cluster.ts'

const FIRST_STACK_ID = 2 ** 30

/** Fails unless the service has running containers, whose root is not the host's, and which `RUNTIME` has started. */
export async function assertContained(cluster: TestCluster, service: string): Promise<void> {
  let checked = 0
  for (const host of cluster.hosts) {
    // A node that has just rebooted also lists its old containers, as restarting.
    const filters = ['--filter', 'status=running', '--filter', `label=com.docker.swarm.service.name=${service}`]
    const ids = await host.docker('ps', '--quiet', ...filters)
    for (const id of ids.split('\n').filter(Boolean)) {
      const facts = await host.docker('inspect', '--format', '{{.State.Pid}} {{.HostConfig.Runtime}}', id)
      const [pid, runtime] = facts.split(' ')
      const [, rootOnHost] = readFileSync(`/proc/${pid}/uid_map`, 'utf8').trim().split(/\s+/)
      assert.ok(Number(rootOnHost) >= FIRST_STACK_ID, `root of ${service} is the user ${rootOnHost} of ${host.name}`)
      assert.equal(runtime, RUNTIME)
      checked += 1
    }
  }
  assert.ok(checked > 0, `${service} has no running container`)
}
