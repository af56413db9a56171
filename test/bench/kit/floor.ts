/**
 * Measures the lower bound for starting containers. A shell starts copies of a running task's bundle with conmon and
 * crun, all concurrently.
 */
import { mkdirSync, readdirSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import type { BenchEngine } from './engines.ts'

interface Bundle {
  root: { path: string }
  mounts: unknown[]
  linux: { cgroupsPath: string; namespaces: { type: string; path?: string }[] }
}

/** Returns the times of each round. `engine` must run exactly one container, whose bundle is copied. */
export async function measureFloor(
  engine: BenchEngine,
  count: number,
  rounds: number,
): Promise<readonly { readonly seconds: number; readonly cpuSeconds: number }[]> {
  const directory = join(engine.host.stateDir, 'floor')
  const [pattern] = (await engine.host.run(['sh', '-c', 'cat /run/essaimd/containers/*/config.json'])).split('\n')
  const lower = await lowerDirectories(engine)
  const results: { seconds: number; cpuSeconds: number }[] = []
  for (let round = 0; round < rounds; round += 1) {
    const script = prepare(directory, JSON.parse(pattern ?? '') as Bundle, lower, engine.host.cgroup, count)
    await engine.host.run(['sh', '-ec', script.before])
    const cpu = engine.cpuSeconds()
    const seconds = Number(await engine.host.run(['bash', '-c', `${joined(engine.host.cgroup)}; ${script.start}`]))
    results.push({ seconds, cpuSeconds: engine.cpuSeconds() - cpu })
    await engine.host.run(['sh', '-c', script.after])
    rmSync(directory, { recursive: true, force: true })
  }
  return results
}

function joined(cgroup: string): string {
  return ['pids', 'cpuacct']
    .map((controller) => `echo $$ > /sys/fs/cgroup/${controller}${cgroup}/cgroup.procs`)
    .join('; ')
}

async function lowerDirectories(engine: BenchEngine): Promise<string> {
  const root = join(engine.host.stateDir, 'data')
  const found = /lowerdir=([^,]+)/.exec(
    await engine.host.run(['sh', '-c', `grep ' ${root}/.*merged ' /proc/mounts`]),
  )?.[1]
  if (found === undefined) throw new Error(`no root filesystem below ${root}: ${readdirSync(root).join(' ')}`)
  return found
}

function prepare(
  directory: string,
  pattern: Bundle,
  lower: string,
  cgroup: string,
  count: number,
): { readonly before: string; readonly start: string; readonly after: string } {
  const before: string[] = []
  const start: string[] = []
  const after: string[] = []
  for (let at = 0; at < count; at += 1) {
    const name = `floor${at}`
    const bundle = join(directory, name)
    for (const part of ['upper', 'work', 'merged']) mkdirSync(join(bundle, part), { recursive: true })
    const spec: Bundle = structuredClone(pattern)
    spec.root.path = join(bundle, 'merged')
    spec.linux.cgroupsPath = `${cgroup}/${name}`
    for (const namespace of spec.linux.namespaces)
      if (namespace.type === 'network') namespace.path = `/run/netns/${name}`
    writeFileSync(join(bundle, 'config.json'), JSON.stringify(spec))
    before.push(
      `ip netns add ${name}`,
      `mount -t overlay -o lowerdir=${lower},upperdir=${bundle}/upper,workdir=${bundle}/work overlay ${bundle}/merged`,
    )
    const conmon = `conmon --api-version 1 -c ${name} -u ${name} -r /usr/bin/crun --runtime-arg --root --runtime-arg /run/floor -b ${bundle} -p ${bundle}/pid -n ${name} -l k8s-file:${bundle}/log --exit-dir ${bundle} --full-attach --no-sync-log`
    start.push(
      `{ read -r line; crun --root /run/floor start ${name}; } < <(_OCI_SYNCPIPE=3 ${conmon} 3>&1 >/dev/null 2>&1) &`,
    )
    after.push(`crun --root /run/floor delete --force ${name}`, `umount ${bundle}/merged`, `ip netns delete ${name}`)
  }
  return {
    before: before.join('\n'),
    start: `from=$EPOCHREALTIME\n${start.join('\n')}\nwait\nawk "BEGIN { print $EPOCHREALTIME - $from }"`,
    after: after.join('\n'),
  }
}
