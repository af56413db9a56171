/**
 * The `Control` service for services, tasks, networks, volumes, secrets and configs. The calls for the cluster and its
 * nodes are in `../membership`.
 *
 * A spec is validated completely before anything is written. Errors have swarm's texts, and their facts name the field.
 * Checks against other objects run in the transaction that writes. Replies never contain registry credentials or the
 * data of secrets, unless proto/control.proto says so.
 *
 * The caller must authorise the client and run the handlers on the leader. Each handler is a plain function that takes
 * the request and a `CallContext`.
 */
import type { ControlService } from '../../../proto/gen/control.ts'
import { systemRandom } from '../../shared/base/ids.ts'
import type { IpamQueries } from '../allocator/index.ts'
import type { TagQueries } from '../automation/index.ts'
import type { PageQueries } from '../rpc/page-queries.ts'
import type { PortQueries } from '../rpc/port-queries.ts'
import type { BuildHandlers } from '../stacks/images/index.ts'
import type { Handlers } from '../rpc/contract.ts'
import { backupHandlers } from '../backup/index.ts'
import { containmentHandlers } from './access/containment.ts'
import { forecastHandlers } from './forecast.ts'
import { httpHandlers } from './http/http.ts'
import { networkHandlers } from './networks.ts'
import type { ControlParts } from './parts.ts'
import { configHandlers, secretHandlers } from './payloads.ts'
import { find } from './references.ts'
import { serviceHandlers } from './services.ts'
import type { StatusHandlers } from './status/status.ts'
import { streamHandlers } from './streams.ts'
import { taskHandlers } from './tasks.ts'
import { variableHandlers } from './variables.ts'
import { volumeHandlers } from './volumes.ts'
import { dashboardHandlers } from './access/dashboard.ts'
import { keyHandlers } from './access/keys.ts'
import { userHandlers } from './access/users.ts'
import { webhookHandlers } from './webhooks.ts'
import { versionHandlers } from './versions.ts'

export { attachmentsService, createAttachmentHandlers } from './attachments.ts'
export { withUsers } from './access/as-user.ts'
export { createWebhookHandlers } from './webhooks.ts'
export { createStatusHandlers } from './status/status.ts'

type ClusterHandlers = 'getCluster' | 'updateCluster' | 'listNodes' | 'getNode' | 'updateNode' | 'removeNode'
type MaintenanceHandlers = `${'start' | 'change' | 'advance'}Maintenance` | 'forecastReboot'
type ReleaseHandlers =
  | `${'plan' | 'create' | 'get' | 'cancel' | 'replace'}Release`
  | `${'retain' | 'purge'}Stack`
  | 'listReleases'
  | 'getReleaseContent'
  | 'getPendingVariables'
type RunHandlers = `${'create' | 'follow' | 'start' | 'leave' | 'stop' | 'delete'}Run`
type StopHandlers = `${'stop' | 'start' | 'restart'}Stack` | 'getStackState'
type TagHandlers = 'getStackVersions' | 'recordPull'
type GitHandlers =
  `${'get' | 'update' | 'plan' | 'remove'}StackGit` | 'listStackSettings' | 'watchGitSources' | 'recordGitResult'

/** The handlers of `ControlService` that this directory implements. */
export type ControlHandlers = Omit<
  Handlers<typeof ControlService>,
  | ClusterHandlers
  | keyof StatusHandlers
  | ReleaseHandlers
  | GitHandlers
  | RunHandlers
  | StopHandlers
  | TagHandlers
  | MaintenanceHandlers
  | keyof BuildHandlers
  | 'updateVolume'
  | 'forceTakeover'
  | 'watchHappenings'
  | keyof TagQueries['handlers']
  | keyof PageQueries['handlers']
  | keyof PortQueries['handlers']
  | keyof IpamQueries['handlers']
>

export function createControlHandlers(
  components: Omit<ControlParts, 'random'> & Partial<Pick<ControlParts, 'random'>>,
): ControlHandlers {
  const parts: ControlParts = { random: systemRandom, ...components }
  return {
    ...serviceHandlers(parts),
    ...versionHandlers(parts),
    ...webhookHandlers(parts),
    ...taskHandlers(parts),
    ...networkHandlers(parts),
    ...secretHandlers(parts),
    ...configHandlers(parts),
    ...variableHandlers(parts),
    ...containmentHandlers(parts),
    ...volumeHandlers(parts),
    ...forecastHandlers(parts),
    ...httpHandlers(parts),
    ...backupHandlers({ ...parts, findNode: (view, reference) => find(view, 'node', reference) }),
    ...userHandlers(parts),
    ...keyHandlers(parts),
    ...dashboardHandlers(parts),
    ...streamHandlers(parts),
  }
}
