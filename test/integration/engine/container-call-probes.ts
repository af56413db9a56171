/** Runs the function of the daemon that its argument names, once a line arrives. So a test can first inject faults. */
import { once } from 'node:events'
import { isArchive } from '../../../src/engine/build/copy.ts'
import { readPostgresVersion } from '../../../src/runtime/file-jobs/database-files.ts'
import { runConfined, WRITE_FILES } from '../../../src/runtime/confined/index.ts'
import { messageOf } from '../../../src/shared/base/errors.ts'

const [name = '', directory = ''] = process.argv.slice(2)
const PROBES: Readonly<Record<string, () => unknown>> = {
  version: () => readPostgresVersion(directory, '.'),
  archive: () => isArchive(`${directory}/files.tar.xz`),
  sandbox: () =>
    runConfined({ command: ['true'], mounts: [], privileges: WRITE_FILES, signal: new AbortController().signal }).ended,
}

console.log('ready')
await once(process.stdin, 'data')
try {
  console.log(`returned ${String(await PROBES[name]?.())}`)
} catch (error) {
  console.log(`threw ${messageOf(error)}`)
}
