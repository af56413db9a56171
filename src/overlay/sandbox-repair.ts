/** Checks the namespaces of containers and restores what is missing. Runs in the plane's queue. */
import type { Logger } from '../shared/base/logger.ts'
import type { Kernel } from './linux/kernel.ts'
import type { Observation, KernelStep } from './model/steps.ts'
import type { EndpointRecord, Model, SandboxRecord } from './plan/model.ts'
import { ALIAS_PREFIX } from './model/names.ts'
import { planSandboxRepair, type SandboxRepairPlan } from './plan/repair.ts'
import type { PlaneState } from './plane-state.ts'
import type { Programmer } from './programmer.ts'
import { nodeGateway } from './sandbox-parts.ts'

export interface SandboxRepairOptions {
  readonly state: PlaneState
  readonly kernel: Kernel
  readonly programmer: Programmer
  readonly logger: Logger
  readonly owner: string
  /** Returns the steps that create an endpoint. */
  readonly endpointSteps: (model: Model, record: SandboxRecord, endpoint: EndpointRecord) => readonly KernelStep[]
}

export class SandboxRepair {
  readonly #o: SandboxRepairOptions

  constructor(options: SandboxRepairOptions) {
    this.#o = options
  }

  /**
   * Restores the interfaces, addresses and routes of all containers. Also tells the programmer what exists, so that it
   * can write the rest.
   */
  async restoreAll(): Promise<void> {
    const model = this.#o.state.model()
    for (const record of model.sandboxes) await this.#attempt(record, () => this.#restore(model, record))
  }

  /**
   * Restores one container, including its tables and mesh routes. Ignores unknown ids. Returns true when an interface
   * was created again. The host must then be programmed again from the kernel's state.
   */
  async check(containerId: string): Promise<boolean> {
    const record = this.#o.state.sandbox(containerId)
    if (record === undefined) return false
    const model = this.#o.state.model()
    return this.#attempt(record, async () => {
      const remade = await this.#restore(model, record)
      await this.#o.programmer.containers.program(model, record)
      return remade
    })
  }

  async #attempt(record: SandboxRecord, action: () => Promise<boolean>): Promise<boolean> {
    if (record.netnsPath === '' || !record.ready) return false
    try {
      return await action()
    } catch (error) {
      this.#o.programmer.containers.forget(record.containerId)
      this.#o.logger.warn({ error, container: record.containerId }, 'cannot repair the network of a container')
      return false
    }
  }

  /** Returns true when an interface was created again, so that the host's entries must be updated. */
  async #restore(model: Model, record: SandboxRecord): Promise<boolean> {
    const { kernel, programmer, owner } = this.#o
    const ns = record.netnsPath
    const [observation, rules] = (await kernel.run([
      { do: 'observe', ns, depth: 'routing' },
      { do: 'nft.check', ns },
    ])) as [Observation, string]
    const plan = planSandboxRepair(record, observation, {
      hostInterfaces: programmer.hostLinks.ports,
      isFinished: (link) => link.alias.startsWith(`${ALIAS_PREFIX} ${owner} `),
      nodeGateway: nodeGateway(model),
    })
    const steps = this.#steps(model, record, plan)
    await kernel.run(steps)
    const tableDiffers = programmer.containers.note(record.containerId, { meshRoutes: plan.meshRoutes, rules })
    if (steps.length > 0 || tableDiffers) {
      this.#o.logger.warn(
        { container: record.containerId },
        'the network of a container differed from what was programmed: repaired',
      )
    }
    // Deleting the old host end has also deleted its forwarding entries.
    return plan.lost.length > 0
  }

  #steps(model: Model, record: SandboxRecord, plan: SandboxRepairPlan): readonly KernelStep[] {
    const remade = plan.lost.flatMap((endpoint): KernelStep[] => {
      const tolerate = ['ENODEV']
      const remove: KernelStep =
        endpoint.hostInterface === ''
          ? { do: 'link.delete', ns: record.netnsPath, name: endpoint.interfaceName, tolerate }
          : { do: 'link.delete', ns: '', name: endpoint.hostInterface, tolerate }
      return [remove, ...this.#o.endpointSteps(model, record, endpoint)]
    })
    return [...remade, ...plan.endpoints, ...plan.routes]
  }
}
