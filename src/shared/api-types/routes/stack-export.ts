/** Exports a stack with its data. The checksum of gzip shows that a download is complete. */
import * as z from 'zod/mini'
import { FLAG, JSON_OBJECT, TEXT, TEXT_MAP, TEXTS, type Infer, type RouteTable } from './declaration.ts'

export const ExportedService = z.object({
  Name: TEXT,
  /** As the Engine API shows it. */
  Spec: JSON_OBJECT,
  /** False for a job, a service that has finished, and a service that was deployed without replicas. */
  IsServer: FLAG,
  /** Its file says `restart: "no"`, which `Spec` does not show. */
  NeverRestarts: z.optional(FLAG),
  /** Its `container_name`, unless a deployer has chosen one that could belong to another stack. */
  ContainerName: z.optional(TEXT),
  /** From the running release. `Healthy` is true if it has waited for the other service's health check. */
  DependsOn: z.array(z.object({ Service: TEXT, Healthy: FLAG, Restart: z.optional(FLAG) })),
  /** The ids of the volumes of its first replica, by the targets of their mounts. */
  Volumes: TEXT_MAP,
  /** Describes each place where it keeps data that cannot be exported, such as `the host directory /srv`. */
  LeftOut: TEXTS,
})
export type ExportedService = Infer<typeof ExportedService>

export const StackExport = z.object({
  Services: z.array(ExportedService),
  /** The data of the services' secrets in base64, by name. */
  Secrets: TEXT_MAP,
  /** The same for configs. */
  Configs: TEXT_MAP,
  /** The names of the secrets and configs that are templates. */
  Templates: TEXTS,
  /** The volumes of all replicas. Volumes on different nodes may have the same name. */
  Volumes: z.array(z.object({ ID: TEXT, Name: TEXT, NodeID: TEXT })),
})
export type StackExport = Infer<typeof StackExport>

export const STACK_EXPORT_ROUTES = {
  /** Returns what a stack consists of, including the data of its secrets. */
  'POST /stacks/{name}/export': { role: 'admin', reply: StackExport },
  /** Captures volumes of one node at one instant. Returns a tar archive with a directory `volume-NAME` for each. */
  'POST /stacks/{name}/export/volumes': {
    role: 'admin',
    long: true,
    body: z.object({ IDs: TEXTS.check(z.minLength(1, 'must not be empty')) }),
    download: 'application/gzip',
  },
  /** Returns an image that a manager has, as an archive for `docker load`. */
  'POST /stacks/{name}/export/image': {
    role: 'admin',
    long: true,
    body: z.object({
      Image: TEXT,
      /** Returns only this file or directory of the image instead, in a tar archive, under the name `content`. */
      Path: z.optional(TEXT),
    }),
    download: 'application/gzip',
  },
} satisfies RouteTable
