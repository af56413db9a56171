/** The program that performs one job for launch.ts. It ends after the job, or when essaimd ends. */
import { once } from 'node:events'
import { access, writeFile } from 'node:fs/promises'
import { Socket } from 'node:net'
import { PassThrough, Readable } from 'node:stream'
import { pipeline } from 'node:stream/promises'
import { systemClock } from '../../shared/base/clock.ts'
import { ALIVE_MS, awaitHelpers, toReport, type Report } from '../copy-jobs/index.ts'
import type { FileJobMessage } from './launch.ts'
import { perform } from './table.ts'

const BYTES_FD = 4

function send(report: Report): Promise<unknown> {
  return new Promise((resolve) => process.send?.(report, resolve))
}

async function work({ name, request }: FileJobMessage): Promise<void> {
  await writeFile('/proc/self/oom_score_adj', '1000')
  const bytes = new Socket({ fd: BYTES_FD, allowHalfOpen: true })
  const result = await perform(name, request, { upload: bytes.pipe(new PassThrough()) })
  if (result instanceof Object && 'archive' in result && result.archive instanceof Readable) {
    await send({ kind: 'result', result: { ...(result as object), archive: undefined }, hasArchive: true })
    await pipeline(result.archive, bytes)
  } else await send({ kind: 'result', result, hasArchive: false })
}

if (process.connected) {
  // `process.exit` would wait for a thread that hangs.
  process.on('disconnect', () => process.kill(process.pid, 'SIGKILL'))
  // The report passes through the main thread and the pool, so it shows that neither they nor a helper hang.
  systemClock().every(
    ALIVE_MS,
    () => void Promise.all([access('/'), awaitHelpers()]).then(() => send({ kind: 'alive' })),
  )
  // eslint-disable-next-line @typescript-eslint/no-unsafe-class-instance-assignment -- `process` is an EventEmitter
  const [job] = (await once(process, 'message')) as [FileJobMessage]
  await work(job).catch((error: unknown) => send(toReport(error)))
  process.exit(0)
}
