/**
 * Computes the OCI runtime spec of a container. Pure: the same input always gives the same spec.
 *
 * Promises: a limit that the machine's cgroups do not support is left out, with a warning. A container never has more
 * capabilities than the daemon. It has the default seccomp profile unless the user has chosen another.
 *
 * Callers read the machine's features once (`KernelFeatures`), and resolve mount sources, devices and namespaces. They
 * write the spec with `specJson`, because `JSON.stringify` cannot write RLIM_INFINITY.
 */
export {
  ALL_CAPABILITIES,
  DEFAULT_CAPABILITIES,
  capabilitiesOfMask,
  planCapabilities,
  processCapabilities,
} from './capabilities.ts'
export {
  buildSpec,
  chooseAppArmor,
  DEFAULT_APPARMOR_PROFILE,
  hasRecursiveReadOnly,
  isKernelAtLeast,
  DEFAULT_MASKED_PATHS,
  DEFAULT_READONLY_PATHS,
  type KernelFeatures,
  type SpecInput,
} from './build.ts'
export { parseDeviceRule, type GrantedDevice, type HostDevice } from './devices.ts'
export { deviceLimitWrites, version1Writes, version2Writes, type LimitWrite } from './limit-writes.ts'
export type { PlannedMount } from './mounts.ts'
export { planResources } from './resources.ts'
export { customSeccomp, defaultSeccomp } from './seccomp.ts'
export { planUlimits, specJson, type UlimitRequest } from './ulimits.ts'
export { resolveUser, type AccountFiles } from './user.ts'
