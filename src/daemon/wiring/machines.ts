/** Connects src/machines to the daemon. Its code is loaded when the node first takes part in an upgrade or a reboot. */
import { join } from 'node:path'
import { maintenanceRoutes } from '../../api/routes/maintenance.ts'
import type { ControlClient } from '../../api/control-client.ts'
import { isOpen } from '../../shared/api-types/maintenance.ts'
import { bestEffort } from '../../shared/base/best-effort.ts'
import { ignoreFailedRequest, unavailable } from '../../shared/base/errors.ts'
import { Workspace } from '../../data/backup/workspace.ts'
import type { ContainerEngine } from '../../engine/index.ts'
import type { HttpProxy } from '../../ingress/index.ts'
import type { ThisMachine } from '../../machines/index.ts'
import { Lazy } from '../../shared/base/lazy.ts'
import { SerialQueue } from '../../shared/base/lifecycle.ts'
import { pathExists } from '../../shared/base/read-state.ts'
import type { Peers, StreamContext } from '../../shared/peer/index.ts'
import type { Basics, NodePart } from '../node-part.ts'
import { TermLoop } from '../node/term-loop.ts'
import type { SwarmNode } from '../node/swarm.ts'
import { PRODUCT_ROOT } from '../paths.ts'

interface MachineNeeds {
  readonly engine: ContainerEngine
  readonly probeStart: () => Promise<void>
  readonly control: ControlClient
  readonly peers: Peers
  readonly swarm: SwarmNode
  readonly proxy: HttpProxy
}

/** The leader looks for work at this interval, during a trial, and in case the call that should wake it is lost. */
const IDLE_PERIOD_MS = 30_000

/** A pipeline adds so many listeners on top of the peer layer's that Node would warn of a leak. */
const accept = (context: StreamContext) => context.accept().setMaxListeners(20)

export function createMachinesPart(
  { clock, configuration, logger, faults }: Basics,
  { control, peers, swarm, proxy, engine, probeStart }: MachineNeeds,
): NodePart {
  const stopping = new AbortController()
  const code = () => import('../../machines/index.ts')
  const own = {
    clock,
    peers,
    hasPackage: PRODUCT_ROOT === '/usr/lib/essaim',
    signal: stopping.signal,
    probe: probeStart,
    proxyProblem: async () => (await proxy.report()).Problem,
  }
  const machine = new Lazy<ThisMachine>(() => code().then(({ ThisMachine }) => new ThisMachine(own))).load
  const workspace = new Workspace(join(configuration.dataRoot, 'probes'))
  const jobNeeds = { clock, logger, workspace, trialRoot: join(configuration.execRoot, 'try') }
  const jobs = () => import('../status/program-jobs.ts')
  const probes = new SerialQueue()
  const nodeId = (): string => swarm.identity()?.nodeId ?? ''
  const leaderId = (): string => swarm.status().managerState?.leaderNodeId ?? ''
  const failed = 'cannot continue the upgrade or reboot'
  const loop = new TermLoop({ clock, logger, faults }, swarm, {
    part: 'steps of upgrades and reboots',
    failed,
    periodMs: IDLE_PERIOD_MS,
    round,
  })
  async function round(signal: AbortSignal): Promise<void> {
    // The call fails whenever the manager has no majority, so this is no warning.
    const state = (await control.getCluster({ reference: '' }, signal).catch(ignoreFailedRequest))?.maintenance?.state
    if (!isOpen(state)) return
    await (await code()).coordinate({ clock, control, peers }, signal)
  }
  peers.onCall('machine.order', async (order) => (await machine()).obey(order))
  peers.onCall('machine.wake', async () => {
    loop.kick()
    return {}
  })
  peers.onStream('machine.upload', async ({ architecture }, context) =>
    (await machine()).sendUpload(architecture, accept(context)),
  )
  peers.onStream('machine.package', async (_, context) => (await machine()).sendInstalled(() => accept(context)))
  return {
    start() {
      workspace.clean()
      void bestEffort('remove what an interrupted check has left', () =>
        probes.run(async () => {
          if (pathExists(jobNeeds.trialRoot)) await (await jobs()).removeTrials(jobNeeds)
        }),
      )
      loop.start()
    },
    async stop() {
      stopping.abort(unavailable('daemon-stopping', 'essaimd is stopping'))
      await loop.stop()
    },
    routes: maintenanceRoutes({
      control,
      peers,
      nodeId,
      probeStart,
      probePrograms: () => probes.run(async () => (await jobs()).runProgramJobs(jobNeeds)),
      userNamespaceProblem: () => engine.userNamespaceProblem(),
      wake: () => void bestEffort('wake the leader', () => peers.call(leaderId(), 'machine.wake', {})),
      receive: async (source) => (await machine()).receive(source),
      tryPort: async (...target) => (await code()).tryPort(...target),
    }),
  }
}
