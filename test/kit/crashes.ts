import type { TestHost } from './cluster.ts'

/** Kills a container's first process behind the engine's back. `docker kill` would count as a stop by a user. */
export async function crashContainer(host: TestHost, container: string): Promise<void> {
  const pid = await host.docker('inspect', '--format', '{{.State.Pid}}', container)
  if (pid === '0') throw new Error(`container ${container} does not run`)
  await host.host.run(['kill', '-KILL', pid])
}
