/** Watches replicated volumes of a test cluster, and takes their machines away. */
import { mkdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import type { SwarmVolume } from '../../src/shared/api-types/volumes.ts'
import { eventually, type TestCluster, type TestHost } from './cluster.ts'
import { volumesNamed } from './volumes.ts'

/** A lag comes from the owner's last report, which may be this old. */
const REPORT_AGE_MS = 10_000

/** Returns the fields of `--mount` for a replicated volume with these options, such as `every=1s`. */
export const replicated = (...options: readonly string[]): string =>
  ['volume-driver=replicated', ...options.map((option) => `volume-opt=${option}`)].join(',')

/** Waits until the only volume of that name meets a condition. The error shows the volume. */
export function volumeWhere(
  manager: TestHost,
  name: string,
  holds: (volume: SwarmVolume) => boolean,
  timeoutMs?: number,
): Promise<SwarmVolume> {
  const attempt = async (): Promise<SwarmVolume> => {
    const [volume, ...others] = await volumesNamed(manager, name)
    if (volume === undefined || others.length > 0 || !holds(volume))
      throw new Error(JSON.stringify([volume, ...others]))
    return volume
  }
  return eventually(`volume ${name} to meet ${String(holds)}`, attempt, timeoutMs)
}

/** Waits until a replica could take over. */
export function protectedVolume(manager: TestHost, name: string, timeoutMs?: number): Promise<SwarmVolume> {
  const isProtected = ({ Operation, Replication, Status }: SwarmVolume): boolean =>
    Operation === null &&
    Replication?.Copies.some(({ MayTakeOver }) => MayTakeOver) === true &&
    !/\d of \d/.test(Status)
  return volumeWhere(manager, name, isProtected, timeoutMs)
}

/** Waits until the replicas have all writes that were made before this call. */
export async function untilReplicated(manager: TestHost, name: string): Promise<void> {
  const calledAtMs = performance.now()
  const hasWrites = ({ LagSeconds }: { readonly LagSeconds: number }): boolean =>
    LagSeconds >= 0 && 1_000 * LagSeconds + REPORT_AGE_MS < performance.now() - calledAtMs
  await volumeWhere(manager, name, ({ Replication }) => Replication?.Copies.every(hasWrites) === true)
}

/** Makes the hosts' next daemons ask a fake `systemctl`, which `shutDown` controls. */
export function prepareShutdowns(hosts: readonly TestHost[]): void {
  for (const host of hosts) {
    const programs = join(host.host.stateDir, 'programs')
    mkdirSync(programs, { recursive: true })
    writeFileSync(join(programs, 'systemctl'), '#!/bin/sh\necho stopping\nexit 1\n', { mode: 0o755 })
    host.environment = { ...host.environment, PATH: `${programs}:${process.env['PATH'] ?? ''}` }
  }
}

/** Shuts a host down as systemd does. Its daemon must have started after `prepareShutdowns`. */
export async function shutDown(host: TestHost): Promise<void> {
  await host.host.run(['mkdir', '-p', '/run/systemd/system'])
  await host.killDaemon('SIGTERM')
  await host.host.kill()
}

/** Returns a replacement for `test` that prints the ends of the daemons' logs after a failure. */
export function createScenario(cluster: () => TestCluster): (name: string, body: () => Promise<void>) => void {
  return (name, body) =>
    void test(name, () =>
      body().catch((error: unknown) => {
        for (const host of cluster().hosts) console.error(`--- ${host.name}\n${host.log().slice(-4_000)}`)
        throw error
      }),
    )
}
