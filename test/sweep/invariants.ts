/** What must hold again soon after each fault. `Scene` watches what must hold at every moment. */
import assert from 'node:assert/strict'
import { existsSync, globSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import type { TestHost } from '../kit/cluster.ts'
import { cgroupsOf, leftOver, snapshotOf, type HostSnapshot } from '../kit/host-snapshot.ts'
import { assertNoFaults, readFaultLines } from '../kit/logged-faults.ts'
import { IMAGE, UNUSED, type Scene } from './scene.ts'

/** Directories in which each container has an entry with its id. */
const CONTAINER_DIRECTORIES = '{containers,overlay2/containers}/*'

/** Node.js itself crashes when some calls fail, such as `pipe2` at its start. essaimd cannot tell that from a bug. */
export const MANAGER_SIGNAL = /manager process.*it has crashed: SIG/

/** The files of all images. A running daemon would not notice that some of them are gone. */
export function listImageFiles({ cluster }: Scene): readonly string[] {
  return cluster.hosts.flatMap(({ dataRoot }) =>
    globSync(`${dataRoot}/{image/records,image/references,content/sha256}/*`),
  )
}

/** The services accept writes, no container is frozen, and the managers agree with the kernel. */
export async function checkServices(scene: Scene): Promise<void> {
  for (const { host } of scene.cluster.hosts) assert.deepEqual(cgroupsOf(host.cgroup).filter(isFrozen), [], 'frozen')
  for (const counter of scene.counters) await scene.write(counter)
  const { status, body } = await scene.manager.api('GET', '/services?status=true')
  assert.equal(status, 200, JSON.stringify(body))
  for (const { Spec, ServiceStatus } of body as { Spec: { Name: string }; ServiceStatus: { RunningTasks: number } }[])
    assert.equal(ServiceStatus.RunningTasks, 1, `${Spec.Name} has ${ServiceStatus.RunningTasks} running tasks`)
}

function isFrozen(cgroup: string): boolean {
  const files = ['freezer.state', 'cgroup.freeze'].map((name) => join(cgroup, name)).filter((file) => existsSync(file))
  return files.some((file) => /^(FROZEN|FREEZING|1)$/m.test(readFileSync(file, 'utf8')))
}

/** No failed call has been mistaken for a bug, or has led to one. A bulkhead would hide that from the other checks. */
export function checkLogs({ cluster }: Scene): void {
  assertNoFaults(readFaultLines(cluster.hosts.flatMap(({ logFiles }) => logFiles)), [MANAGER_SIGNAL])
}

/** The host still has its images, its volume and its stopped container, and can run a container with a network. */
export async function checkHost(host: TestHost): Promise<void> {
  for (const path of [`/images/${IMAGE}/json`, '/containers/stopped/json', `/volumes/${UNUSED.volume}`]) {
    const { status, body } = await host.api('GET', path)
    assert.equal(status, 200, `${path}: ${JSON.stringify(body)}`)
  }
  const flags = ['--rm', '--pull', 'never', '--volume', `${UNUSED.volume}:/data`]
  const output = await host.docker('run', ...flags, UNUSED.image, 'cat', '/file', '/data/file')
  assert.equal(output, `${UNUSED.image}\n${UNUSED.volume}`)
}

/** Returns what a host holds. */
export async function measureFootprint(host: TestHost): Promise<HostSnapshot> {
  const { containerDirectories: _, rules = [], ...kernel } = await snapshotOf(host)
  const containers = (await host.api('GET', '/containers/json?all=true')).body as readonly { Id: string }[]
  const strayDirectories = globSync(CONTAINER_DIRECTORIES, { cwd: host.dataRoot }).filter(
    (path) => !containers.some(({ Id }) => path.endsWith(Id)),
  )
  // The firewall remembers the addresses of former tasks on purpose.
  return { ...kernel, rules: rules.filter((line) => !/^([\d.]+|elements =)$/.test(line)), strayDirectories }
}

/** Operations replace containers, so only the number of similar lines counts. */
function withoutIds(snapshot: HostSnapshot): HostSnapshot {
  const generalize = (line: string): string => line.replaceAll(/\w*\d\w*|\b(veth\w+|[a-f]{2})\b/g, '#')
  return Object.fromEntries(Object.entries(snapshot).map(([kind, lines]) => [kind, lines.map(generalize)]))
}

export async function checkLeaks(host: TestHost, before: HostSnapshot): Promise<void> {
  const now = await measureFootprint(host)
  const kinds = leftOver(withoutIds(before), withoutIds(now)).map((line) => line.split(':')[0])
  const leaks = leftOver(before, now).filter((line) => kinds.includes(line.split(':')[0]))
  assert(leaks.length === 0, `${host.name} has leaked ${leaks.join(', ')}`)
}
