/** Keeps the memory of processes with secrets off the disk. */
import { readHardLimit } from './own-limits.ts'

/**
 * Returns the option of prlimit(1) that prevents core dumps. The kernel ignores a limit of 0 if it passes dumps to a
 * program, but it writes no dump at all with a limit of 1 byte. A hard limit of 0 stays, because raising it can fail.
 */
export function formatCoreLimit(): string {
  return readHardLimit('core') === 0 ? '--core=0' : '--core=1'
}
