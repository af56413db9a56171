/** Services that hold or leak memory, and checks of what became of them. They use the demo image. */
import assert from 'node:assert/strict'
import { shell } from './backup-cluster.ts'
import { eventually, type TestHost } from './cluster.ts'
import { settledTasks, tasksOf } from './service-tasks.ts'

export const MEMORY_IMAGE = 'memory:1'
/** A node counts a container as new until its use has been level for 20 s. */
export const SETTLE_MS = 24_000

/** Returns a script with one process of this size, which survives if the kernel kills that process. */
export const holding = (mebibytes: number): string =>
  `busybox dd if=/dev/zero bs=${mebibytes}M count=1 2>/dev/null | sleep 6000`

/** Returns a script that starts workers of 16 MiB without end, after `trigger`. */
export const leaking = (pauseSeconds: number): string =>
  `until [ -e /go ]; do sleep 0.3; done; while :; do ${holding(16)} & sleep ${pauseSeconds}; done`

export const trigger = (host: TestHost, container: string): Promise<string> =>
  host.docker('exec', '--detach', container, 'sh', '-c', ': >/go')

/** Creates a service that is not restarted. */
export function createScript(
  manager: TestHost,
  name: string,
  script: string,
  ...flags: readonly string[]
): Promise<string> {
  const fixed = ['--detach', '--restart-condition=none', '--stop-grace-period=1ms', '--no-healthcheck']
  return manager.docker('service', 'create', ...fixed, '--name', name, ...flags, MEMORY_IMAGE, 'sh', '-c', script)
}

/** Deploys a contained stack with the service `app`. @param keys further keys of that service */
export async function deployScript(manager: TestHost, stack: string, script: string, keys: object = {}): Promise<void> {
  const app = { image: MEMORY_IMAGE, command: ['sh', '-c', script], stop_grace_period: '1ms', ...keys }
  await shell(manager, `echo '${JSON.stringify({ services: { app } })}' | essaim stack deploy -c - ${stack}`)
}

export async function findContainer(manager: TestHost, service: string): Promise<string> {
  const [task] = await settledTasks(manager, service, 1)
  return task?.Status.ContainerStatus?.ContainerID ?? ''
}

export const untilFailed = (manager: TestHost, service: string): Promise<string> =>
  eventually(
    `a failed task of ${service}`,
    async () => (await tasksOf(manager, service)).find(({ Status }) => Status.State === 'failed')?.Status.Err,
  )

/** Checks that a container runs, and that the kernel has killed none of its processes. */
export async function assertUnharmed(host: TestHost, container: string): Promise<void> {
  const events = 'cd /sys/fs/cgroup; cat memory.events 2>/dev/null || cat memory/memory.oom_control'
  assert.match(await host.docker('exec', container, 'sh', '-c', events), /^oom_kill 0$/m)
}

/** Waits until the reply of a route, as JSON, matches. */
export async function untilReported(manager: TestHost, path: string, pattern: RegExp): Promise<void> {
  await eventually(`${String(pattern)} in ${path}`, async () => {
    assert.match(JSON.stringify((await manager.api('GET', path)).body), pattern)
    return true
  })
}
