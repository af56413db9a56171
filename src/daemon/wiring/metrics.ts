/** Connects the recorder of metrics with the engine, the agent, the proxy and the API. */
import { cpus, totalmem } from 'node:os'
import { join } from 'node:path'
import { pathToFileURL } from 'node:url'
import { TaskState, type Resources } from '../../../proto/gen/objects.ts'
import type { ResourceAmounts } from '../../shared/api-types/metrics.ts'
import type { ControlClient } from '../../api/control-client.ts'
import type { ClusterMetrics } from '../../api/routes/monitoring/metrics.ts'
import { Lazy } from '../../shared/base/lazy.ts'
import { ownerOf } from '../../shared/base/stack-labels.ts'
import type { ContainerEngine } from '../../engine/index.ts'
import { MetricsRecorder, NodeSamples, readMachine, type TaskReading } from '../../monitoring/history/metrics/index.ts'
import type { HttpProxy } from '../../ingress/index.ts'
import type { Peers } from '../../shared/peer/index.ts'
import { Cgroups, machineMemory, readMemoryUse } from '../../runtime/container/index.ts'
import type { FeatureContext } from '../../worker/features/contract.ts'
import type { TaskRunner } from '../../worker/tasks/runner.ts'
import { ownRoute } from '../../api/own-route.ts'
import { diskSpace } from '../../shared/base/disk-reserve.ts'
import type { DiskWatch } from '../disk/watch.ts'
import type { Basics, NodePart } from '../node-part.ts'
import type { SwarmNode } from '../node/swarm.ts'
import { programFile } from '../paths.ts'

interface UsageNeeds {
  readonly control: ControlClient
  readonly peers: Peers
  readonly swarm: SwarmNode
  readonly engine: ContainerEngine
  readonly proxy: HttpProxy
  readonly disk: DiskWatch
}

export interface UsagePart extends NodePart {
  readonly samples: NodeSamples
  /** Returns the whole cluster in Prometheus's text format. @throws unavailable `not-a-manager` */
  prometheus(): Promise<string>
}

export function createUsagePart(basics: Basics, needs: UsageNeeds): UsagePart {
  const { control, peers, proxy } = needs
  let agent: FeatureContext | undefined
  const samples = new NodeSamples(cpus().length)
  const recorder = createRecorder(basics, needs, samples, () => agent?.tasks.runners() ?? [])
  proxy.onRequest(({ id: name, source, targets }, request) => {
    const owner = (targets.length === 1 ? targets[0] : undefined) ?? source
    const { name: service = '', id: serviceId = '', stack = '' } = owner.kind === 'service' ? owner : {}
    const latencyMs = request.latencyMs < 0 ? request.latencyMs : request.heldMs + request.latencyMs
    recorder.sampler.countRequest({ kind: 'route', name, service, serviceId, stack }, { ...request, latencyMs })
  })
  const { load } = new Lazy<ClusterMetrics>(() =>
    import('../../api/routes/monitoring/metrics.ts').then(
      ({ ClusterMetrics }) => new ClusterMetrics({ clock: basics.clock, control, peers, recorder }),
    ),
  )
  return {
    samples,
    routes: [
      ownRoute('GET /metrics', async ({ user }) => (await load()).prometheus(user)),
      ownRoute('GET /metrics/current', async (ctx) => (await load()).current(ctx)),
      ownRoute('GET /metrics/series', async (ctx) => (await load()).series(ctx)),
    ],
    prometheus: async () => (await load()).prometheus(undefined),
    warnings: () => recorder.warnings(),
    stop: () => recorder.stop(),
    workerFeature(context) {
      agent = context
      return { start: () => recorder.start(), stop: () => void recorder.stop(), leave: () => recorder.erase() }
    },
  }
}

function createRecorder(
  { configuration: { dataRoot }, clock, logger, faults }: Basics,
  { peers, swarm, engine, disk }: UsageNeeds,
  samples: NodeSamples,
  runners: () => Iterable<TaskRunner>,
): MetricsRecorder {
  const startedMs = clock.wallMs()
  const cgroups = Cgroups.read()
  const isConfined = machineMemory(cgroups) < totalmem()
  return new MetricsRecorder(
    {
      clock,
      peers,
      logger: logger.child({ part: 'usage' }),
      faults,
      node() {
        const nodeId = swarm.identity()?.nodeId
        return nodeId === undefined ? undefined : { nodeId, isManager: swarm.status().manager }
      },
      room: () => (disk.isNearlyFull ? 'none' : disk.isFillingUp ? 'scarce' : 'enough'),
      async read() {
        const reading = {
          atMs: clock.monotonicMs(),
          // In a container, /proc/meminfo may describe the machine around it.
          machine: { ...readMachine(), ...(isConfined && { memoryBytes: readMemoryUse(cgroups, '/') }) },
          ...(await engine.measure()),
          tasks: [...runners()].map((runner) => readTask(runner, startedMs)),
          disk: await diskSpace(dataRoot),
        }
        samples.add(reading)
        return reading
      },
    },
    {
      directory: join(dataRoot, 'metrics'),
      threadUrl: pathToFileURL(programFile('metrics-thread.js', '../monitoring/history/metrics/thread.ts')),
    },
  )
}

const toResources = (amounts: Pick<Resources, 'nanoCpus' | 'memoryBytes'> | undefined): ResourceAmounts => ({
  Cpu: (amounts?.nanoCpus ?? 0) / 1e9,
  Memory: amounts?.memoryBytes ?? 0,
})

/** @param startedMs an earlier essaimd has counted the tasks that ended before this time */
function readTask({ task, status }: TaskRunner, startedMs: number): TaskReading {
  const { id, slot, nodeId, serviceId, serviceAnnotations, spec, jobIteration } = task
  const service = serviceAnnotations?.name ?? ''
  const hasFailed = status.state === TaskState.FAILED || status.state === TaskState.REJECTED
  const hasQuit = status.state === TaskState.COMPLETE && jobIteration === undefined
  const name = `${service}.${slot === 0 ? nodeId : slot}`
  return {
    subject: { kind: 'task', name, service, serviceId, stack: ownerOf(serviceAnnotations?.labels) },
    resources: {
      id,
      reserved: toResources(spec?.resources?.reservations),
      limit: toResources(spec?.resources?.limits),
    },
    hasCrashed: serviceId !== '' && (hasFailed || hasQuit) && status.timestampMs >= startedMs,
    restarts: status.process?.restarts,
  }
}
