/**
 * The replies of those routes of Docker that our clients call by name. Docker's specification defines them, so they
 * have no schemas.
 */
import type { Node, Swarm } from './cluster.ts'
import type {
  ContainerCreateResponse,
  ContainerInspect,
  ContainerPruneResponse,
  ContainerStats,
  ContainerSummary,
  ContainerTop,
  ContainerUpdateResponse,
  ContainerWaitResponse,
  ExecInspect,
  FilesystemChange,
} from './containers.ts'
import type { DiskUsageReply } from './disk-usage.ts'
import type { EngineEvent } from './events.ts'
import type {
  ImageDeleteItem,
  ImageHistoryItem,
  ImageInspect,
  ImageSearchResult,
  ImagesPruneReport,
  ImageSummary,
  ProgressMessage,
} from './images.ts'
import type { NetworkResource } from './networks.ts'
import type { Plugin, PluginPrivilege } from './plugins.ts'
import type { Config, Secret, Service, ServiceCreateResponse, ServiceUpdateResponse, Task } from './swarm.ts'
import type { SystemInfo, VersionReply } from './system.ts'
import type { Volume, VolumesPruneReport } from './volumes.ts'

export interface DockerReplies {
  'POST /auth': { readonly Status: string; readonly IdentityToken?: string }
  'GET /info': SystemInfo
  'GET /version': VersionReply
  'GET /system/df': DiskUsageReply

  'GET /containers/json': ContainerSummary[]
  'POST /containers/create': ContainerCreateResponse
  'POST /containers/prune': ContainerPruneResponse
  'GET /containers/{id}/json': ContainerInspect
  'GET /containers/{id}/top': ContainerTop
  'GET /containers/{id}/changes': FilesystemChange[] | null
  /** With `stream=0`. */
  'GET /containers/{id}/stats': ContainerStats
  'POST /containers/{id}/update': ContainerUpdateResponse
  'POST /containers/{id}/wait': ContainerWaitResponse
  'POST /containers/{id}/exec': { readonly Id: string }
  'POST /exec/{id}/resize': undefined
  'GET /exec/{id}/json': ExecInspect

  'GET /images/json': ImageSummary[]
  'GET /images/search': ImageSearchResult[]
  'POST /images/prune': ImagesPruneReport
  'GET /images/{name...}/json': ImageInspect
  'GET /images/{name...}/history': ImageHistoryItem[]
  'DELETE /images/{name...}': ImageDeleteItem[]
  'POST /commit': { readonly Id: string }
  'POST /build/prune': { readonly CachesDeleted: readonly string[] | null; readonly SpaceReclaimed: number }

  'GET /volumes': { readonly Volumes: readonly Volume[] | null }
  'POST /volumes/create': Volume
  'POST /volumes/prune': VolumesPruneReport
  'GET /volumes/{name}': Volume
  'DELETE /volumes/{name}': undefined

  'GET /networks': NetworkResource[]
  'POST /networks/create': { readonly Id: string; readonly Warning?: string }
  'POST /networks/prune': { readonly NetworksDeleted: readonly string[] | null }
  'GET /networks/{id}': NetworkResource
  'DELETE /networks/{id}': undefined

  'GET /plugins': Plugin[]
  'GET /plugins/privileges': PluginPrivilege[] | null
  'GET /plugins/{name...}/json': Plugin

  'GET /swarm': Swarm
  /** The node's id. */
  'POST /swarm/init': string
  'GET /swarm/unlockkey': { readonly UnlockKey: string }
  'GET /nodes': Node[]
  'GET /nodes/{id}': Node
  'POST /nodes/{id}/update': undefined
  'GET /services': Service[]
  'POST /services/create': ServiceCreateResponse
  'GET /services/{id}': Service
  /** Old engines respond without a body. */
  'POST /services/{id}/update': ServiceUpdateResponse | undefined
  'GET /tasks': Task[]
  'GET /tasks/{id}': Task
  'GET /secrets': Secret[]
  'POST /secrets/create': { readonly ID: string }
  'GET /secrets/{id}': Secret
  'DELETE /secrets/{id}': undefined
  'GET /configs': Config[]
  'POST /configs/create': { readonly ID: string }
  'GET /configs/{id}': Config
  'DELETE /configs/{id}': undefined
}

/** The messages of the routes that stream JSON. */
export interface DockerLines {
  'GET /events': EngineEvent
  'GET /containers/{id}/stats': ContainerStats
  'POST /build': ProgressMessage
  'POST /images/create': ProgressMessage
  'POST /images/load': ProgressMessage
  'POST /images/{name...}/push': ProgressMessage
  'POST /plugins/pull': ProgressMessage
  'POST /plugins/{name...}/upgrade': ProgressMessage
  'POST /plugins/{name...}/push': ProgressMessage
}
