/**
 * Compares the nodes that `pack` needs with best-fit-decreasing, which knows all tasks in advance, and with the lower
 * bound.
 */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { seededRandom } from '../../../../src/shared/base/random.ts'
import { SchedulerCore } from '../../../../src/manager/scheduler/index.ts'
import { makeNode, makeTask } from './builders.ts'

const GIB = 2 ** 30
const NODE = { cpus: 32, memory: 128 * GIB }
/** Sizes like those of cluster traces: many small, few large; memory follows CPU loosely. */
const CPUS = [0.25, 0.25, 0.5, 0.5, 0.5, 1, 1, 2, 2, 4, 8]

interface Size {
  readonly cpus: number
  readonly memory: number
}

function workload(seed: number): readonly Size[] {
  const random = seededRandom(seed)
  return Array.from({ length: 600 }, () => {
    const cpus = CPUS[random.below(CPUS.length)] as number
    const gibPerCore = 1 + random.below(8)
    return { cpus, memory: Math.max(0.25, Math.min(64, cpus * gibPerCore)) * GIB }
  })
}

const shareOf = ({ cpus, memory }: Size): number => cpus / NODE.cpus + memory / NODE.memory

function bestFitDecreasing(sizes: readonly Size[]): number {
  const nodes: { cpus: number; memory: number }[] = []
  for (const size of [...sizes].sort((left, right) => shareOf(right) - shareOf(left))) {
    const fits = nodes
      .filter((node) => node.cpus >= size.cpus && node.memory >= size.memory)
      .sort((left, right) => shareOf(left) - shareOf(right))
    const node = fits[0] ?? { ...NODE }
    if (fits.length === 0) nodes.push(node)
    node.cpus -= size.cpus
    node.memory -= size.memory
  }
  return nodes.length
}

function packed(sizes: readonly Size[], isBatch: boolean): number {
  const core = new SchedulerCore()
  core.setStrategy('pack')
  for (let index = 0; index < 200; index += 1) core.setNode(makeNode(`n${index}`, NODE))
  const used = new Set<string>()
  const decide = (): void => {
    for (const { nodeId } of core.decide(0, sizes.length).assignments) used.add(nodeId)
  }
  sizes.forEach(({ cpus, memory }, index) => {
    core.setTask(makeTask(`t${index}`, { service: `s${cpus}-${memory}`, cpus, memory }), 0)
    if (!isBatch) decide()
  })
  decide()
  assert.equal(core.pendingCount, 0)
  return used.size
}

function lowerBound(sizes: readonly Size[]): number {
  const sum = (amount: (size: Size) => number): number => sizes.reduce((total, size) => total + amount(size), 0)
  return Math.ceil(Math.max(sum(({ cpus }) => cpus) / NODE.cpus, sum(({ memory }) => memory) / NODE.memory))
}

for (const [name, isBatch] of [
  ['that come together', true],
  ['that come one by one', false],
] as const) {
  test(`pack needs at most 4 % more nodes than best-fit-decreasing for tasks ${name}`, (context) => {
    const totals = { pack: 0, decreasing: 0, bound: 0 }
    for (let seed = 1; seed <= 50; seed += 1) {
      const sizes = workload(seed)
      totals.pack += packed(sizes, isBatch)
      totals.decreasing += bestFitDecreasing(sizes)
      totals.bound += lowerBound(sizes)
    }
    context.diagnostic(
      `nodes over 50 workloads: pack ${totals.pack}, best-fit-decreasing ${totals.decreasing}, bound ${totals.bound}`,
    )
    assert.ok(totals.pack <= totals.decreasing * 1.04, `${totals.pack} against ${totals.decreasing}`)
  })
}
