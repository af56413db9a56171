import { flushCompileCache } from 'node:module'
import { libc } from '../../shared/base/libc.ts'

/**
 * Makes every exit of this process skip the native destructors. The destructor of koffi syncs the log file, and hangs
 * if the sync fails. The process would then neither work nor be restarted.
 *
 * Add other `exit` listeners with `prependListener`. Handle `uncaughtException`, because Node.js no longer prints it.
 */
export function skipDestructorsAtExit(): void {
  process.on('exit', (status) => {
    if (status === 0) flushCompileCache()
    libc.exit(status)
  })
}
