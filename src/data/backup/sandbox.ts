/** Reduces a service to what the temporary container of a restore or a test may use. Pure. */
import { ContainerSpec, Mount, MountType, TaskSpec, type Task } from '../../../proto/gen/objects.ts'
import type { ContainerCreateRequest } from '../../shared/api-types/containers.ts'
import { DEFAULT_CAPABILITIES } from '../../runtime/spec/index.ts'

export interface Sandbox {
  /** The scratch directories with the restored volumes, by the targets of their mounts. */
  readonly directories: ReadonlyMap<string, string>
  /** The memory that the node can spare. */
  readonly memoryBytes: number
}

/** If the node runs out of memory nevertheless, the kernel kills the test first. */
const KILL_FIRST = 1_000

/**
 * Keeps the program, its settings, secrets and configs. Everything else is left out, also fields that are added to
 * services later: networks, host directories, devices, privileges and the log driver.
 */
export function toSandboxSpec(
  spec: TaskSpec,
  container: ContainerSpec,
  { directories, memoryBytes }: Sandbox,
): TaskSpec {
  const { image, registryAuth, command, args, env, dir, user, groups, hostname, init, tty, openStdin } = container
  const { readOnly, healthCheck, secrets, configs, shmSizeBytes, capabilityDrop } = container
  const value = ContainerSpec.fromPartial({
    ...{ image, registryAuth, command, args, env, dir, user, groups, hostname, init, tty, openStdin },
    ...{ readOnly, healthCheck, secrets, configs, shmSizeBytes, capabilityDrop },
    // A hardened service drops all capabilities, and adds some of the usual ones again.
    capabilityAdd: container.capabilityAdd.filter((name) =>
      DEFAULT_CAPABILITIES.includes(`CAP_${name.toUpperCase().replace(/^CAP_/, '')}`),
    ),
    privileges: { noNewPrivileges: container.privileges?.noNewPrivileges ?? false },
    mounts: container.mounts.flatMap((mount) => toScratchMount(mount, directories) ?? []),
    oomScoreAdj: KILL_FIRST,
  })
  const { limits } = spec.resources ?? {}
  return TaskSpec.fromPartial({
    runtime: { $case: 'container', value },
    // Only the names: see `withoutNetwork`.
    networks: spec.networks.map(({ aliases }) => ({ aliases })),
    resources: { limits: { ...limits, memoryBytes: Math.min(limits?.memoryBytes || Infinity, memoryBytes) } },
    logDriver: { name: 'json-file', options: { 'max-size': '1m', 'max-file': '2' } },
  })
}

function toScratchMount(mount: Mount, directories: Sandbox['directories']): Mount | undefined {
  const { type, target, readOnly } = mount
  // These two hold no data of the host or of a service.
  if (type === MountType.TMPFS || type === MountType.IMAGE) return mount
  if (type !== MountType.VOLUME) return undefined
  const source = directories.get(target)
  return source === undefined
    ? Mount.fromPartial({ type, target, volume: { noCopy: mount.volume?.noCopy ?? false } })
    : Mount.fromPartial({ type: MountType.BIND, source, target, readOnly })
}

/** Takes all networks away. The task's own names still resolve, because health checks and servers connect to them. */
export function withoutNetwork(request: ContainerCreateRequest, task: Task): ContainerCreateRequest {
  const Hostname = request.Hostname || 'essaim-restore'
  const aliases = task.spec?.networks.flatMap((network) => network.aliases) ?? []
  const names = [Hostname, task.serviceAnnotations?.name ?? '', ...aliases].filter((name) => /^[\w.-]+$/.test(name))
  const ExtraHosts = [...(request.HostConfig?.ExtraHosts ?? []), ...names.map((name) => `${name}:127.0.0.1`)]
  return { ...request, Hostname, HostConfig: { ...request.HostConfig, NetworkMode: 'none', ExtraHosts } }
}
