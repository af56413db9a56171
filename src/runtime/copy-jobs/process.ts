/** The helper in the sandbox. It performs one job after the other, and ends with its input. */
import { closeSync } from 'node:fs'
import { access } from 'node:fs/promises'
import { Socket } from 'node:net'
import { Readable } from 'node:stream'
import { pipeline } from 'node:stream/promises'
import { systemClock } from '../../shared/base/clock.ts'
import { receiveDescriptors, sendDescriptors } from '../../shared/base/descriptor-messages.ts'
import { systemErrorCode } from '../../shared/base/errors.ts'
import { makeNodeIn, type NodeMaker } from '../tree/index.ts'
import type { JobParts } from './contract.ts'
import { readMessages } from './messages.ts'
import { ALIVE_MS, toError, toReport, type JobFailure, type Report } from './reports.ts'
import { COPY_JOBS, type CopyOrder } from './table.ts'

const DESCRIPTORS_FD = 3

const send = (report: Report): void => void process.stdout.write(`${JSON.stringify(report)}\n`)

const messages = readMessages(process.stdin)

/** Asks essaimd where the kernel refuses: no program in a user namespace may create a device. */
const makeNode: NodeMaker = async (directory, name, fileType, device) => {
  try {
    makeNodeIn(directory, name, fileType, device)
  } catch (error) {
    if (systemErrorCode(error) !== 'EPERM') throw error
    sendDescriptors(DESCRIPTORS_FD, [directory])
    send({ kind: 'device', name, fileType, device })
    const failure = (await messages.next()).value as JobFailure | null
    if (failure) throw toError(failure)
  }
}

async function* readUpload(bytes: Socket): AsyncGenerator<Buffer> {
  send({ kind: 'reading' })
  yield* bytes as AsyncIterable<Buffer>
}

/** Returns the last report, after it has closed the directories. */
async function perform({ name, request, directories }: CopyOrder): Promise<Report> {
  using opened = new DisposableStack()
  const [socket = -1, ...fds] = receiveDescriptors(DESCRIPTORS_FD, directories.length + 1)
  for (const fd of fds) opened.adopt(fd, closeSync)
  const bytes = opened.adopt(new Socket({ fd: socket, allowHalfOpen: true }), (each) => each.destroy())
  const paths = Object.fromEntries(directories.map((field, index) => [field, `/proc/self/fd/${String(fds[index])}`]))
  const job = COPY_JOBS[name] as (request: object, parts: JobParts) => unknown
  const result = await job({ ...request, ...paths }, { upload: Readable.from(readUpload(bytes)), makeNode })
  if (!(result instanceof Object && 'archive' in result && result.archive instanceof Readable))
    return { kind: 'result', result, hasArchive: false }
  const { archive } = result
  const closed = new Promise((resolve) => archive.once('close', resolve))
  send({ kind: 'result', result: { ...(result as object), archive: undefined }, hasArchive: true })
  await pipeline(archive, bytes).finally(() => closed)
  return { kind: 'result', result: undefined, hasArchive: false }
}

// The report passes through the main thread and the pool, so it shows that neither of them hangs.
systemClock().every(ALIVE_MS, () => void access('/').then(() => send({ kind: 'alive' })))
for await (const order of messages) send(await perform(order as CopyOrder).catch(toReport))
process.exit(0)
