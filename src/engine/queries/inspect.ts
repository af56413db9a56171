/** Builds the responses of `docker inspect` and `docker ps`. */
import type {
  ContainerInspect,
  ContainerState,
  ContainerStatus,
  ContainerSummary,
  MountPoint,
} from '../../shared/api-types/containers.ts'
import { humanDuration } from '../../shared/base/units.ts'
import { formatTimestampNs } from '../../runtime/log/index.ts'
import { chooseAppArmor, DEFAULT_MASKED_PATHS, DEFAULT_READONLY_PATHS } from '../../runtime/spec/index.ts'
import { findKeptDatabase } from '../../shared/service-spec/databases.ts'
import type { Container } from '../container.ts'
import type { BriefInspect } from '../contract.ts'
import { logPath, nowNs, type EngineContext } from '../context.ts'
import { hostFilePaths } from '../network/host-files.ts'
import { inspectedLinks } from '../network/links.ts'
import { cleanDestination } from '../create/mount-requests.ts'
import { networkSettings, networksOf } from '../network/networks.ts'
import { portList } from '../network/ports.ts'
import { securityOptions } from '../lifecycle/spec-input.ts'

const NEVER = '0001-01-01T00:00:00Z'

function time(ns: string): string {
  return ns === '' ? NEVER : formatTimestampNs(BigInt(ns))
}

export function statusOf(container: Container): ContainerStatus {
  const { status, paused } = container.progress
  if (container.removing && status !== 'running') return 'removing'
  return status === 'running' && paused ? 'paused' : status
}

function toState(container: Container): ContainerState {
  const { progress } = container
  const status = statusOf(container)
  return {
    Status: status,
    Running: container.running || status === 'restarting',
    Paused: progress.paused,
    Restarting: status === 'restarting',
    OOMKilled: progress.oomKilled,
    Dead: status === 'dead',
    Pid: container.running ? (progress.process?.pid ?? 0) : 0,
    ExitCode: progress.exitCode,
    Error: progress.error,
    StartedAt: time(progress.startedNs),
    FinishedAt: time(progress.finishedNs),
    ...(progress.health ? { Health: progress.health } : {}),
  }
}

function mountPoints(container: Container): readonly MountPoint[] {
  // Docker shows these only in HostConfig.Tmpfs. A client that recreates the container would otherwise mount them
  // twice.
  const tmpfs = Object.keys(container.facts.hostConfig.Tmpfs ?? {}).map(cleanDestination)
  const shown = container.mounts.filter(({ destination }) => !tmpfs.includes(destination))
  return shown.map((mount): MountPoint => ({
    Type: mount.kind,
    ...(mount.name === undefined ? {} : { Name: mount.name }),
    ...(mount.kind === 'image' && { Name: mount.source }),
    Source: container.sources.get(mount.destination) ?? mount.source,
    Destination: mount.destination,
    ...(mount.driver === undefined ? {} : { Driver: mount.driver }),
    Mode: mount.mode,
    RW: mount.rw,
    Propagation: mount.propagation,
  }))
}

/** Returns the part of `inspectContainer` that needs no lookups. */
export function briefInspect({ options }: EngineContext, container: Container): BriefInspect {
  const { id, facts, progress } = container
  const database = progress.database ? findKeptDatabase(progress.database) : undefined
  const { eviction: memoryKill, stoppedByUser: wasStopped } = progress
  return {
    Id: id,
    State: toState(container),
    Config: facts.config,
    isReplica: facts.task && options.mayTaskRunAgain?.(facts.task.taskId),
    taskId: facts.task?.taskId,
    keepsFiles: facts.task?.keepsFiles,
    addresses: facts.task?.addresses,
    database,
    hasLostLayers: options.snapshots.hasLostLayers(id),
    memoryKill,
    wasStopped,
  }
}

export function inspectContainer(
  context: EngineContext,
  container: Container,
  execIds: readonly string[],
  size: { readonly rw: number; readonly root: number } | undefined,
): ContainerInspect {
  const { facts } = container
  const files = hostFilePaths(context.records.directory(container.id))
  const { MacAddress } = facts.endpoints[facts.hostConfig.NetworkMode] ?? {}
  const privileged = facts.hostConfig.Privileged
  return {
    Id: container.id,
    Created: time(facts.createdNs),
    Path: facts.path,
    Args: facts.args,
    State: toState(container),
    Image: facts.imageId,
    ImageManifestDescriptor: facts.imageManifest,
    ResolvConfPath: files.resolvConf,
    HostnamePath: files.hostname,
    HostsPath: files.hosts,
    LogPath: facts.hostConfig.LogConfig.Type === 'none' ? '' : logPath(context, container.id),
    Name: `/${facts.name}`,
    RestartCount: container.progress.restartCount,
    Driver: 'overlay2',
    Platform: 'linux',
    MountLabel: '',
    ProcessLabel: '',
    AppArmorProfile:
      chooseAppArmor(
        { apparmor: securityOptions(facts.hostConfig.SecurityOpt ?? []).apparmor, privileged },
        context.kernel,
      ) ?? '',
    ExecIDs: execIds.length > 0 ? execIds : null,
    HostConfig: {
      ...facts.hostConfig,
      Links: inspectedLinks(container, context.containerIndex),
      MaskedPaths: facts.hostConfig.MaskedPaths ?? (privileged ? null : DEFAULT_MASKED_PATHS),
      ReadonlyPaths: facts.hostConfig.ReadonlyPaths ?? (privileged ? null : DEFAULT_READONLY_PATHS),
    },
    GraphDriver: context.options.snapshots.graphDriver(container.id),
    ...(size === undefined ? {} : { SizeRw: size.rw, SizeRootFs: size.root }),
    Mounts: mountPoints(container),
    Config: { ...facts.config, ...(MacAddress && { MacAddress }) },
    NetworkSettings: networkSettings(container, context.options.plane),
  }
}

export function summarise(
  context: EngineContext,
  container: Container,
  size: { readonly rw: number; readonly root: number } | undefined,
): ContainerSummary {
  const { facts } = container
  const sandbox = container.running ? context.options.plane.sandbox(container.id) : undefined
  return {
    Id: container.id,
    Names: [`/${facts.name}`],
    Image: facts.config.Image,
    ImageID: facts.imageId,
    ImageManifestDescriptor: facts.imageManifest,
    Command: [facts.path, ...facts.args].map((arg) => (/\s/.test(arg) ? `'${arg}'` : arg)).join(' '),
    Created: Number(BigInt(facts.createdNs) / 1_000_000_000n),
    Ports: container.running ? portList(facts.config, sandbox?.ports ?? []) : [],
    ...(size === undefined ? {} : { SizeRw: size.rw, SizeRootFs: size.root }),
    Labels: facts.config.Labels,
    State: statusOf(container),
    Health: {
      Status: container.progress.health?.Status ?? 'none',
      FailingStreak: container.progress.health?.FailingStreak ?? 0,
    },
    Status: statusText(container, nowNs(context)),
    HostConfig: {
      NetworkMode: facts.hostConfig.NetworkMode,
      ...(facts.hostConfig.Annotations ? { Annotations: facts.hostConfig.Annotations } : {}),
    },
    NetworkSettings: { Networks: networksOf(container, context.options.plane, sandbox) },
    Mounts: mountPoints(container),
  }
}

/**
 * Returns `Up 5 minutes (healthy)` or `Exited (0) 3 seconds ago`. The format matches Docker's go-units, because
 * clients print this text unchanged.
 */
function statusText(container: Container, now: bigint): string {
  const { progress } = container
  const since = (ns: string): string => humanDuration(Number((now - BigInt(ns || '0')) / 1_000_000_000n))
  switch (statusOf(container)) {
    case 'paused':
      return `Up ${since(progress.startedNs)} (Paused)`
    case 'restarting':
      return `Restarting (${progress.exitCode}) ${since(progress.finishedNs)} ago`
    case 'running': {
      const health =
        progress.health === undefined || progress.health.Status === 'none'
          ? ''
          : progress.health.Status === 'starting'
            ? ' (health: starting)'
            : ` (${progress.health.Status})`
      return `Up ${since(progress.startedNs)}${health}`
    }
    case 'removing':
      return 'Removal In Progress'
    case 'dead':
      return 'Dead'
    case 'created':
      return 'Created'
    case 'exited':
      return progress.finishedNs === ''
        ? `Exited (${progress.exitCode})`
        : `Exited (${progress.exitCode}) ${since(progress.finishedNs)} ago`
  }
}
