/**
 * Reads a backup from a manager's socket and prints its size in bytes. This is a separate process, because reading 200
 * MB would stall the benchmark's own event loop.
 */
import { LocalManagerService } from '../../../proto/gen/local.ts'
import { openLocalChannel, serverStream } from '../../../src/manager/rpc/index.ts'

const LIMIT_MS = 600_000
const BACKUP_KEY = 'SWMBAK-1-AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA'

const [socketPath = ''] = process.argv.slice(2)
let bytes = 0
for await (const piece of serverStream(
  openLocalChannel(socketPath),
  LocalManagerService.snapshot,
  { key: BACKUP_KEY },
  AbortSignal.timeout(LIMIT_MS),
))
  bytes += piece.data.length
process.stdout.write(String(bytes))
process.exit()
