/** Creates the objects that the engine's parts share, and prepares the cgroups of this machine. */
import { basename, join } from 'node:path'
import { invalidArgument } from '../shared/base/errors.ts'
import { RecordQuarantine } from '../shared/base/quarantine.ts'
import { RetryList } from '../shared/base/retry-list.ts'
import { adoptLeftControllers, CgroupLeaving, Cgroups, ExitWatch, OciRuntime } from '../runtime/container/index.ts'
import { planLog } from '../runtime/log/index.ts'
import { UserNamespaces } from '../runtime/userns/index.ts'
import {
  DEFAULT_CGROUP_PARENT,
  DEFAULT_CONMON,
  DEFAULT_LOG_DRIVER,
  DEFAULT_RUNTIMES,
  type EngineOptions,
} from './components.ts'
import type { EngineContext } from './context.ts'
import { ContainerIndex } from './container-index.ts'
import { EventHub } from './event-hub.ts'
import { FormerDirectories } from './files/former-directories.ts'
import { readKernelFeatures } from './create/kernel-features.ts'
import { RecordStore } from './record.ts'
import { listNamespaceUsers } from './user-namespaces.ts'

/** @param onExit is called when conmon reports the end of a container */
export function createContext(options: EngineOptions, onExit: (id: string, exitCode: number) => void): EngineContext {
  const { clock, logger, dataRoot, execRoot, conmon = DEFAULT_CONMON, cgroupParent = DEFAULT_CGROUP_PARENT } = options
  // Check the default log settings before any container uses them.
  planLog(options.logDriver ?? DEFAULT_LOG_DRIVER, options.logOptions ?? {})
  adoptLeftControllers(logger)
  const cgroups = Cgroups.read()
  cgroups.reserveProcessIds(cgroupParent)
  const outside = cgroups.prepareOutside(join(cgroupParent, 'conmon'))
  const leaving = new CgroupLeaving(outside, basename(conmon), clock, logger)
  const runtimes = new Map(
    Object.entries({ ...DEFAULT_RUNTIMES, ...options.runtimes }).map(([name, path]) => [
      name,
      new OciRuntime(path, conmon, join(execRoot, 'runtime'), leaving, clock),
    ]),
  )
  const containerIndex = new ContainerIndex()
  const kernel = readKernelFeatures(cgroups, options.apparmor ?? false)
  const retries = new RetryList(options, 'container engine')
  const userNamespaces = new UserNamespaces({
    retries,
    dataRoot,
    execRoot,
    maySetLimits: kernel.capabilities.includes('CAP_SYS_RESOURCE'),
    sharedIds: options.remappedIds,
    listUsers: () => listNamespaceUsers(containerIndex.all()),
  })
  return {
    options,
    containerIndex,
    userNamespaces,
    records: new RecordStore(options),
    quarantine: new RecordQuarantine(options),
    retries,
    formerDirectories: new FormerDirectories(dataRoot, logger),
    events: new EventHub(options),
    exits: new ExitWatch(join(execRoot, 'exits'), onExit),
    cgroups,
    leaving,
    kernel,
    runtimes: [...runtimes.values()],
    runtime(name) {
      const found = runtimes.get(name)
      if (!found) throw invalidArgument('unknown-runtime', `unknown or invalid runtime name: ${name}`)
      return found
    },
  }
}
