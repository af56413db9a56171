/**
 * A simulated cluster whose code throws at chosen places. The edits must precede each import of the product, so the
 * files of this directory load it only through this module, or with `import()` after it.
 */
import assert from 'node:assert/strict'
import { ControlService } from '../../../proto/gen/control.ts'
import { TaskState, type ServiceSpec } from '../../../proto/gen/objects.ts'
import { NodeReport, ProblemsRequest, type Problem, type ProblemList } from '../../../proto/gen/status.ts'
import { importInjected } from '../../kit/injected-errors.ts'
import { MANAGER_ERROR_POINTS, SPECIAL_ERROR_POINTS } from '../../kit/manager-error-points.ts'
import type { StackSketch } from '../../sim/release-scene.ts'

export const inject = importInjected({ ...MANAGER_ERROR_POINTS, ...SPECIAL_ERROR_POINTS })
const { toFaultReports } = await import('../../../src/shared/problems/faults.ts')
const { ReleaseScene, toPlainSpec } = await import('../../sim/release-scene.ts')
const { volumeWorkers } = await import('../../sim/volume-worker.ts')

/** Longer than the longest backoff. */
export const RECOVERY_MS = 45_000

export const VICTIM: StackSketch = {
  name: 'victim',
  services: { web: { replicas: 2, port: 81, host: 'victim.test', config: 'c' }, db: { volume: 'victim_data' } },
  configs: { c: 'text' },
}

export class FaultScene extends ReleaseScene {
  /** Runs the stack `VICTIM`, and a service `other_plain` whose crashed tasks the leader must replace. */
  static async open(): Promise<FaultScene> {
    const scene = new FaultScene(1, volumeWorkers())
    scene.cluster.skipsIdleTicks = true
    await scene.cluster.form()
    await scene.enableHttp()
    assert.equal((await scene.deploy(VICTIM)).State, 'complete')
    await scene.ask(ControlService.createService, {
      spec: toPlainSpec('other_plain', { replicas: 2, port: 82 }, 'back'),
    })
    await scene.run(3_000)
    return scene
  }

  idOf(type: 'service' | 'network' | 'volume'): string {
    const name = { service: 'victim_web', network: 'victim_default', volume: 'victim_data' }[type]
    return this.view.byName(type, name)[0]?.id ?? assert.fail(`${name} is missing`)
  }

  runningIds(service: string): readonly string[] {
    return this.running(service).map(({ taskId }) => taskId)
  }

  scale(service: string, replicas: number): Promise<void> {
    const mode: ServiceSpec['mode'] = { mode: { $case: 'replicated', value: { replicas } } }
    return this.update(service, (spec) => ({ ...spec, mode }))
  }

  /** Each loop then loads the store, and each agent gets a complete set of assignments. */
  async restartManagers(): Promise<void> {
    for (const manager of this.cluster.managers.values()) {
      manager.crash(false)
      await this.cluster.restartManager(manager)
      await this.run(5_000)
    }
  }

  /** Checks that a crashed task of another service is replaced, and that another stack can be deployed. */
  async assertOthersWork(): Promise<void> {
    const [crashed] = this.running('other_plain')
    crashed?.worker.containers.exit(crashed.taskId, { exitCode: 1, error: '' })
    const release = await this.deploy({
      name: 'fresh',
      services: { web: { port: 83, host: 'fresh.test' }, db: { volume: 'fresh_data' } },
    })
    assert.equal(release.State, 'complete')
    await this.run(8_000)
    assert.equal(this.running('other_plain').length, 2)
    assert.equal(this.countReady('other_plain'), 2)
  }

  countReady(service: string): number {
    return this.tasks(service).filter(({ status }) => status?.state === TaskState.RUNNING).length
  }

  /** Returns what `essaim status` shows. */
  async listProblems(): Promise<readonly Problem[]> {
    const reports = this.cluster.up().map(({ member, manager }) => {
      const faults = toFaultReports(manager?.faults.list() ?? [], true)
      return NodeReport.create({ nodeId: member.nodeId, faults })
    })
    return (await this.ask<ProblemList>(ControlService.getProblems, ProblemsRequest.create({ reports }))).problems
  }

  async listBugs(): Promise<readonly string[]> {
    const bugs = (await this.listProblems()).filter(({ kind }) => kind === 'internal-fault')
    return bugs.map(({ message, detail }) => `${message}: ${detail}`)
  }
}
