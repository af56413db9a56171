/** Runs the kernel thread. It receives batches of steps and returns their results, one batch after the other. */
import { parentPort } from 'node:worker_threads'
import { runBatch } from './linux/executors.ts'
import { blockSignals } from './linux/libc.ts'
import { Namespaces } from './linux/namespaces.ts'
import type { Batch } from './model/steps.ts'

/** After this time without work, the thread closes sockets whose closing takes long. */
const IDLE_MS = 50

blockSignals()
const namespaces = new Namespaces()
let idle: NodeJS.Timeout | undefined

parentPort?.on('message', (batch: Batch) => {
  parentPort?.postMessage(runBatch(namespaces, batch))
  if (!namespaces.hasRetired) return
  clearTimeout(idle)
  idle = setTimeout(() => namespaces.closeRetired(), IDLE_MS)
})
