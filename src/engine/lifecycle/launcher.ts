/** Launches one run of a container: mounts its files, creates its process with the OCI runtime, and starts it. */
import { mkdirSync } from 'node:fs'
import { rm } from 'node:fs/promises'
import { join } from 'node:path'
import { endsWithin } from '../../shared/base/clock.ts'
import { whenSettled } from '../../shared/base/lifecycle.ts'
import { pathExists } from '../../shared/base/read-state.ts'
import { applyEdits } from '../../runtime/cdi/index.ts'
import { giveStreams, identify, type CreatedProcess, type CreateRequest } from '../../runtime/container/index.ts'
import type { Rootfs } from '../../runtime/layers/contract.ts'
import type { OciSpec } from '../../runtime/oci/runtime-spec.ts'
import { buildSpec, type PlannedMount } from '../../runtime/spec/index.ts'
import { DEFAULT_LAUNCH_LIMIT } from '../components.ts'
import type { Container } from '../container.ts'
import { bundleDirectory, logPath, nowNs, type EngineContext } from '../context.ts'
import type { LogForwarding } from '../io/log-forwarding.ts'
import { giveDatabaseVolumes } from '../files/database-owner.ts'
import { findHostSource } from '../files/host-sources.ts'
import { refuseSharedMountPoints } from '../files/shared-mount-points.ts'
import { VolumeParts } from '../files/volume-parts.ts'
import { memoryMounts, mountSources } from '../files/volumes.ts'
import { inputEndsWithClient } from '../io/output.ts'
import type { MemoryWatch } from '../memory/watch.ts'
import { limitStackCgroups } from '../stack-cgroups.ts'
import { adaptMount, adaptSysctls, openMapping, type ContainerMapping } from '../user-namespaces.ts'
import { DatabaseGuard } from './databases.ts'
import { deviceNumbers, deviceRequestsOf } from './devices.ts'
import type { HealthMonitor } from './health-monitor.ts'
import { makeWorkingDirectory, prepareNetwork, prepareRun } from './preparation.ts'
import { withSecretEnv } from './secret-env.ts'
import { specInput, type Prepared } from './spec-input.ts'
import pLimit, { type LimitFunction } from 'p-limit'

const ROOT = { uid: 0, gid: 0 }

/** After this time, a launch no longer counts towards the launch limit. It normally takes about 20 ms. */
const LAUNCH_SLOT_MS = 5_000

interface LauncherComponents {
  readonly health: HealthMonitor
  readonly forwarding: LogForwarding
  readonly databases: DatabaseGuard
  readonly memory: MemoryWatch
}

export class ContainerLauncher {
  readonly #context: EngineContext
  readonly #health: HealthMonitor
  readonly #forwarding: LogForwarding
  readonly #databases: DatabaseGuard
  readonly #memory: MemoryWatch
  readonly #launches: LimitFunction

  constructor(context: EngineContext, { health, forwarding, databases, memory }: LauncherComponents) {
    this.#context = context
    this.#health = health
    this.#forwarding = forwarding
    this.#databases = databases
    this.#memory = memory
    this.#launches = pLimit(context.options.launchLimit ?? DEFAULT_LAUNCH_LIMIT)
  }

  /** After an error, the caller must release the run. */
  async launch(container: Container): Promise<void> {
    const { options, events, records, exits } = this.#context
    const { progress, facts } = container
    const runtime = this.#context.runtime(facts.hostConfig.Runtime)
    const bundle = bundleDirectory(this.#context, container.id)
    if (pathExists(bundle)) await rm(bundle, { recursive: true, force: true })
    mkdirSync(bundle, { recursive: true, mode: 0o700 })
    exits.discard(container.id)
    using mapping = await openMapping(this.#context, container)
    const { remapping } = mapping
    if (remapping) progress.remapped = { uids: remapping.uids, gids: remapping.gids }
    else delete progress.remapped
    // Released in reverse order if the start fails.
    await using acquired = new AsyncDisposableStack()
    // Start with the network, which takes longest. The root file system is prepared meanwhile.
    const network = prepareNetwork(this.#context, container, remapping)
    // It may fail before it is awaited below, which would be an unhandled rejection.
    void whenSettled(network)
    // If the start fails, wait for the network first: it cannot be released before it is complete.
    acquired.defer(async () => {
      await Promise.allSettled([network])
    })
    const rootfs = await options.snapshots.prepareRootfs(container.id, facts.imageId)
    using parts = new VolumeParts(options, container.id)
    const mounts = await this.#mountFiles(container, rootfs, mapping, parts)
    using _admitted = await this.#databases.admit(container, mounts)
    const sandbox = await network
    await options.beforeStart?.(container.id)
    using exposed = remapping?.exposeRoot(container.id, rootfs.merged)
    const root = exposed?.path ?? rootfs.merged
    const prepared = prepareRun(this.#context, container, sandbox, { rootfs: root, mounts, remapping })
    const spec = withSecretEnv(await this.#spec(container, prepared), container.secretEnv, options.execRoot)
    await refuseSharedMountPoints(this.#context, container, runtime, spec)
    const logTarget = await this.#forwarding.prepare(container)
    acquired.defer(() => logTarget?.close())
    const { pid, monitorPid } = await this.#withLaunchLimit(() =>
      runtime.create(this.#createRequest(container, bundle, spec)),
    )
    if (remapping) giveStreams(monitorPid, remapping.owner(spec.process.user))
    limitStackCgroups(this.#context, container)
    container.oomScoreAdj = spec.process.oomScoreAdj
    this.#memory.begin(container)
    const identity = identify(pid)
    const monitor = identify(monitorPid)
    if (container.hub.hasClients) container.hub.connect(bundle)
    if (identity) progress.process = identity
    if (monitor) progress.monitor = monitor
    // From here on, a stop waits for the end of this run.
    container.runBegins()
    progress.status = 'running'
    progress.startedNs = String(nowNs(this.#context))
    progress.exitCode = 0
    this.#forwarding.begin(container, logTarget)
    acquired.move()
    // Save the record before the program runs. The container's first process is waiting for `runtime.start`. If the
    // daemon is killed now, `recovery.ts` starts that process if the record was saved, and otherwise removes it.
    records.save(container.record)
    await runtime.start(container.id)
    this.#health.begin(container)
    events.container(container, 'start')
  }

  /** Mounts the root file system, and returns the mounts that the runtime has to add. */
  async #mountFiles(
    container: Container,
    rootfs: Rootfs,
    mapping: ContainerMapping,
    parts: VolumeParts,
  ): Promise<readonly PlannedMount[]> {
    const { snapshots, volumes, clock } = this.#context.options
    const { config, temporary } = container.facts
    await snapshots.mountRootfsLater(rootfs, mapping.layers, temporary)
    if (config.WorkingDir !== '' && config.WorkingDir !== '/')
      makeWorkingDirectory(rootfs.merged, config.WorkingDir, mapping.remapping?.owner(ROOT))
    const sources = await mountSources(volumes, container, {
      rootfs,
      mapping,
      parts,
      findHostSource: (source, mount) => findHostSource(this.#context, container, source, mount),
      snapshots,
      clock,
    })
    await giveDatabaseVolumes(this.#context, container, sources, { rootfs, mapping })
    const memory = join(bundleDirectory(this.#context, container.id), 'memory')
    return [...sources, ...memoryMounts(memory, container.memoryFiles, mapping.remapping)]
  }

  #createRequest(container: Container, bundle: string, spec: OciSpec): CreateRequest {
    const { facts } = container
    return {
      id: container.id,
      name: facts.name,
      bundle,
      spec,
      logPath: facts.hostConfig.LogConfig.Type === 'none' ? '/dev/null' : logPath(this.#context, container.id),
      exitDirectory: join(this.#context.options.execRoot, 'exits'),
      terminal: facts.config.Tty,
      stdin: facts.config.OpenStdin,
      leaveStdinOpen: facts.config.OpenStdin && !inputEndsWithClient(facts.config),
    }
  }

  async #spec(container: Container, prepared: Prepared): Promise<OciSpec> {
    const { devices, logger } = this.#context.options
    const oomScoreAdj = this.#memory.planScore(container)
    const input = specInput(container, prepared)
    const sysctls = adaptSysctls(this.#context, container, input.sysctls)
    const { spec, warnings } = buildSpec({ ...input, sysctls, oomScoreAdj }, this.#context.kernel)
    for (const warning of warnings) logger.warn({ container: container.id, warning }, 'container limit is not applied')
    const mounts = spec.mounts.map((mount) => adaptMount(container, mount))
    const edits = await devices.editsFor(deviceRequestsOf(container.facts.hostConfig))
    return applyEdits({ ...spec, mounts }, edits, deviceNumbers)
  }

  /** Runs a launch when the launch limit allows it. A launch that hangs frees its slot after `LAUNCH_SLOT_MS`. */
  #withLaunchLimit(launch: () => Promise<CreatedProcess>): Promise<CreatedProcess> {
    const { clock } = this.#context.options
    return new Promise((resolve, reject) => {
      void this.#launches(() => endsWithin(clock, LAUNCH_SLOT_MS, launch().then(resolve, reject)))
    })
  }
}
