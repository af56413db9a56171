/**
 * A kernel thread that kills its process: after step number DIE_AFTER, or before the first step of the kind DIE_BEFORE.
 */
import { parentPort } from 'node:worker_threads'
import { runBatch } from '../../../src/overlay/linux/executors.ts'
import { blockSignals } from '../../../src/overlay/linux/libc.ts'
import { Namespaces } from '../../../src/overlay/linux/namespaces.ts'
import type { Batch, KernelStep } from '../../../src/overlay/model/steps.ts'

let left = Number(process.env['DIE_AFTER'] ?? Infinity)
const last = process.env['DIE_BEFORE']

/** Read-only steps are not counted, because they cannot leave an incomplete change. */
const LOOKING: readonly KernelStep['do'][] = [
  'observe',
  'link.find',
  'nft.describe',
  'firewall.open',
  'flows.check',
  'nft.check',
  'nft.generation',
  'nft.settle',
  'nft.expect',
]

/** Counts the steps while they are executed. */
class CountedSteps extends Array<KernelStep> {
  override *[Symbol.iterator](): ArrayIterator<KernelStep> {
    for (let index = 0; index < this.length; index += 1) {
      const step = this[index]
      if (step === undefined) return undefined
      if (step.do === last) process.kill(process.pid, 'SIGKILL')
      yield step
      if (!LOOKING.includes(step.do)) left -= 1
      // SIGKILL kills the whole process before this call returns.
      if (left <= 0) process.kill(process.pid, 'SIGKILL')
    }
    return undefined
  }
}

blockSignals()
const namespaces = new Namespaces()
parentPort?.on('message', (batch: Batch) => {
  const groups = batch.groups.map((group) => {
    const steps = new CountedSteps()
    for (const step of group) steps.push(step)
    return steps
  })
  parentPort?.postMessage(runBatch(namespaces, { ...batch, groups }))
})
