/**
 * Runs the processes of one container: conmon and the OCI runtime, attach, exec, cgroups, health and restart decisions.
 *
 * Promises: containers keep running when this process exits, for any reason. Their exit codes stay in files on the exec
 * root. The spec alone decides what a container may do.
 *
 * Callers own the directories (a bundle on the exec root, the log on the data root). They run the operations on one
 * container one after the other. They do not reap processes: this directory reaps conmon.
 */
export { isOwnAppArmorProfile, loadAppArmorProfile } from './apparmor.ts'
export { AttachSocket, type OutputChunk } from './attach-socket.ts'
export { CgroupLeaving } from './cgroup-leaving.ts'
export { adoptLeftControllers, Cgroups, controllersToMount } from './cgroups.ts'
export { giveStreams } from './conmon.ts'
export { ExitWatch } from './exit-watch.ts'
export {
  afterProbe,
  nextProbeMs,
  PROBE_OUTPUT_LIMIT_BYTES,
  probePlan,
  withEarlyProbes,
  STARTING,
  type ProbePlan,
} from './health.ts'
export { resizeTerminal } from './control-pipe.ts'
export type { FreezerState } from './freezer.ts'
export { detachMount, mountFilesystem } from './libc.ts'
export { generateName } from './names.ts'
export { identify, isAlive, isBusy, signalProcess, type ProcessIdentity } from '../../shared/base/process-identity.ts'
export { decideRestart, startsWithDaemon } from './restart-policy.ts'
export { OciRuntime, type CreatedProcess, type CreateRequest } from './oci-runtime.ts'
export { signalNumber } from './signals.ts'
export { freeMemory, idleSample, readCounters, readHeldMemory, readMemoryUse, sample } from './stats.ts'
export { StreamHub, type Subscription } from './stream-hub.ts'
export { readMemoryPeak, readMemoryRoom } from './memory-room.ts'
export { countOomKills, limitMemory, machineMemory, outOfMemoryCause } from './memory.ts'
export { hangUpSession, killProbe } from './exec-sessions.ts'
export { killQuietly } from './children.ts'
