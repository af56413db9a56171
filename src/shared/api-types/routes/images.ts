/** Checks and updates of images. */
import * as z from 'zod/mini'
import { FLAG, INTEGER, TEXT, TEXTS, type Infer, type RouteTable } from './declaration.ts'

/** A layer that `POST /images/check` found corrupt, or could not check. */
export const LayerFinding = z.object({
  /** Chain id. */
  Layer: TEXT,
  State: z.enum(['repaired', 'failed']),
  /** The first difference, or why the check failed. */
  Detail: TEXT,
  /** Names of the images that have the layer, or ids if none of them has a name. */
  Images: TEXTS,
  /** Ids of the running containers that see the corrupt files until they restart. */
  Containers: TEXTS,
})
export type LayerFinding = Infer<typeof LayerFinding>

export const ImagesCheckReport = z.object({
  /** Number of layers. */
  Layers: INTEGER,
  Findings: z.array(LayerFinding),
})
export type ImagesCheckReport = Infer<typeof ImagesCheckReport>

export const IMAGE_ROUTES = {
  /** Checks the layers of this node's images, and repairs corrupt ones. */
  'POST /images/check': { role: 'admin', long: true, reply: ImagesCheckReport },
  /** Returns the path at which the HTTP proxy of every node starts an image update of a service. */
  'POST /services/{id}/webhook': {
    role: 'deployer',
    query: z.object({
      /** Replaces the path's token. */
      rotate: z._default(FLAG, false),
    }),
    reply: z.object({ Path: TEXT }),
  },
} satisfies RouteTable
