/** Runs the histories of a round on both sides. */
import pLimit from 'p-limit'
import type { TestCluster } from '../cluster.ts'
import { toImage, toImageSettings } from './checkout.ts'
import { Deployment } from './deployment.ts'
import { compareViews, INTENDED, keepNew, type Difference } from './differences.ts'
import type { Project, Round, Step } from './generate.ts'
import { Internet, INTERNET_OCTET } from './internet.ts'
import { BROKEN_SERVICE } from './mishaps.ts'
import { ComposeSide, EssaimSide, type Side } from './sides.ts'

export interface Outcome {
  /** One text for each history that has differed or failed, with its project and its steps. */
  readonly failures: readonly string[]
  /** The rows of `INTENDED` that have explained a difference. */
  readonly intended: ReadonlySet<string>
}

/** A history mostly waits. With more at a time, a small machine would run into timeouts. */
const CONCURRENT_HISTORIES = 6

const report = (text: string): void => console.log(`${Math.round(performance.now() / 1_000)} s: ${text}`)

/** @param cluster has the hosts m1 and w1, and no swarm yet */
export async function runRound(cluster: TestCluster, round: Round): Promise<Outcome> {
  const internet = new Internet(await cluster.network.addHost('internet', INTERNET_OCTET))
  const sides = [new ComposeSide(cluster), new EssaimSide(cluster)] as const
  await Promise.all([internet.start(), ...sides.map((side) => side.start())])
  const histories = round.projects.map((project) => new History(project, sides, cluster, internet))
  const limit = pLimit(CONCURRENT_HISTORIES)
  for (const [number, step] of round.steps.entries()) {
    report(`step ${number + 1} of ${round.steps.length}${'kind' in step ? `: ${step.kind}` : ''}`)
    if ('kind' in step)
      await Promise.all(
        sides.map((side: Side) => (step.kind === 'reboot' ? side.reboot() : side.drain(round.projects))),
      )
    await limit.map(histories, (history, index) => history.continueWith('kind' in step ? step : step[index]))
  }
  report(`${histories.filter(({ failure }) => failure === undefined).length} of ${histories.length} histories agree`)
  return {
    failures: histories.flatMap(({ failure }) => failure ?? []),
    intended: new Set(histories.flatMap(({ intended }) => [...intended])),
  }
}

class History {
  readonly intended = new Set<string>()
  /** A history ends at its first failure. */
  failure: string | undefined
  readonly #project: Project
  readonly #internet: Internet
  readonly #compose: Deployment
  readonly #essaim: Deployment
  readonly #steps: Step[] = []
  #differences: readonly Difference[] = []

  constructor(project: Project, [compose, essaim]: readonly [Side, Side], cluster: TestCluster, internet: Internet) {
    this.#project = project
    this.#internet = internet
    this.#compose = new Deployment(project, compose, cluster, internet)
    this.#essaim = new Deployment(project, essaim, cluster, internet)
  }

  async continueWith(step: Step | undefined): Promise<void> {
    if (step === undefined || this.failure !== undefined) return
    this.#steps.push(step)
    const problems = await this.#compare(step).catch((error: unknown) => [String(error)])
    if (problems.length === 0) return
    const lines = [this.#project, this.#steps].map((each) => JSON.stringify(each))
    this.failure = [...lines, ...problems].join('\n')
    report(this.failure)
  }

  /** Carries out a step, and returns the new differences that are not intended. */
  async #compare(step: Step): Promise<readonly string[]> {
    if (step.kind === 'first deployment' || (step.kind === 'edit' && step.what === 'tag')) this.#pushImages()
    const carryOutAndLook = (deployment: Deployment) => deployment.carryOut(step).then(() => deployment.look())
    const [compose, essaim] = await Promise.all([carryOutAndLook(this.#compose), carryOutAndLook(this.#essaim)])
    const before = this.#differences
    // On either side, a one-shot service runs twice only if it had ended when the client was killed.
    const mayRunTwice = 'killedAt' in step || this.#project.correction !== undefined
    const isComparable = ({ fact }: Difference): boolean => fact !== 'runs' || !mayRunTwice
    this.#differences = compareViews(compose, essaim).filter(isComparable)
    const hasReplacedTasks = Object.values(essaim).some(({ restarted }) => restarted === 'true')
    return keepNew(this.#differences, before).flatMap((difference) => {
      const { service } = difference
      const server = this.#project.servers.find(({ name }) => name === service)
      const restarted = {
        compose: compose[service]?.['restarted'] === 'true',
        essaim: essaim[service]?.['restarted'] === 'true',
      }
      const situation = { ...difference, step, server, restarted, hasReplacedTasks, untracked: this.#project.untracked }
      const row = Object.keys(INTENDED).find((each) => INTENDED[each]!(situation))
      if (row === undefined) return [JSON.stringify(difference)]
      this.intended.add(row)
      return []
    })
  }

  #pushImages(): void {
    const project = this.#project
    const version = this.#steps.length
    for (const server of project.servers)
      this.#internet.push(toImage(project, server.name), toImageSettings(server, version))
    for (const name of version === 1 ? [...project.oneShots, BROKEN_SERVICE] : [])
      this.#internet.push(toImage(project, name), { version, user: '', volumes: [] })
  }
}
