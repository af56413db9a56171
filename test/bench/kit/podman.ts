/**
 * Measures podman on an engine's host. podman has no services, so a shell calls `podman run` for all containers
 * concurrently.
 */
import { join } from 'node:path'
import type { BenchPair } from './engines.ts'
import { timed, type Measured } from './rounds.ts'

/** The containers get no network, which saves podman some work. */
export async function measurePodman(pair: BenchPair, count: number, rounds: number): Promise<readonly Measured[]> {
  const { host } = pair.ours
  // A new podman needs a newer crun than Debian 12 has.
  const runtime = '--runtime "$(dirname "$(command -v podman)")/crun"'
  const podman = `podman ${runtime} --root ${join(host.stateDir, 'podman')} --cgroup-manager cgroupfs --events-backend none`
  const run = (script: string) =>
    host.run(['sh', '-ec', `echo $$ > /sys/fs/cgroup/cpuacct${host.cgroup}/cgroup.procs; ${script}`])
  const image = `localhost/${pair.image}`
  await run(`${podman} import --quiet ${join(pair.directory, 'image.tar')} ${image}`)
  const flags = `--detach --network none --ulimit host --stop-signal KILL --cgroup-parent ${host.cgroup}`
  const start = `seq ${count} | xargs -P 0 -I {} ${podman} run ${flags} ${image} /bin/sleep 100000`
  const results: Measured[] = []
  for (let round = 0; round < rounds; round += 1) {
    results.push(await timed(pair.ours, () => run(start)))
    await run(`${podman} rm --all --force`)
  }
  return results
}
