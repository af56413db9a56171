/** Finds out whether a running Redis writes every change to a file, whichever file or command has configured that. */
import { readdirSync, readlinkSync } from 'node:fs'
import { unlessErrno } from '../../shared/base/errors.ts'
import type { Container } from '../container.ts'
import { cgroupOf, type EngineContext } from '../context.ts'

/** Further ones are not looked at. Redis has a descriptor for each of up to 10,000 clients. */
const MAX_PROCESSES = 16
const MAX_DESCRIPTORS = 12_000
/** A server without such a file also writes a temporary one, if a user asks for it. */
const APPEND_ONLY_FILE = /\/(?!temp-)[^/]*\.aof$/
/** Processes end and close their files at any time. */
const GONE = ['ENOENT', 'ESRCH', 'EACCES', 'ENAMETOOLONG']

export function hasOpenAppendOnlyFile(context: EngineContext, container: Container): boolean {
  if (!container.running) return false
  const listDescriptors = (pid: number): readonly string[] =>
    (unlessErrno(GONE, () => readdirSync(`/proc/${pid}/fd`)) ?? []).map((fd) => `/proc/${pid}/fd/${fd}`)
  return context.cgroups
    .processes(cgroupOf(context, container))
    .values()
    .take(MAX_PROCESSES)
    .flatMap(listDescriptors)
    .take(MAX_DESCRIPTORS)
    .some((link) => APPEND_ONLY_FILE.test(unlessErrno(GONE, () => readlinkSync(link)) ?? ''))
}
