/** The calls for the images of releases (src/stacks/images). Only managers make them: a worker can ask for nothing. */
import * as z from 'zod/mini'
import { ERROR_TEXT, ID, listOf, MANAGERS, NOTHING, TEXTS, type CallTable, type MessageOf } from './declaration.ts'

const DIGEST = z.string().check(z.regex(/^sha256:[a-f\d]{64}$/))
const KEY = z.string().check(z.regex(/^[a-f\d]{32,96}$/))
const TEXT_MAP = z.record(z.string(), z.string())
/** `stack` is the scope of the upload: see `toUploadScope`. */
const TREE = z.object({ stack: z.string(), tree: DIGEST })

/** An image, and how a node gets it: from the other nodes with the ticket, or else from its registry. */
const FETCH_ORDER = z.object({
  reference: z.string(),
  registryAuth: z.string(),
  ticket: z.string(),
  nodeIds: listOf(ID),
})
export type FetchOrder = MessageOf<typeof FETCH_ORDER>

/** Without `paths`, the tree has all files. */
const CONTEXT_FILES = z.object({ tree: DIGEST, paths: z.optional(TEXTS) })
export type OrderedFiles = MessageOf<typeof CONTEXT_FILES>

/** The first frame of the stream `build.run`. It is too large for a request. */
export const BUILD_ORDER = z.object({
  stack: z.string(),
  /** The placeholder of the image. */
  name: z.string(),
  /** If the image only has files to mount: the service that mounts them. The Dockerfile is then not needed. */
  mountedBy: z.optional(z.string()),
  context: DIGEST,
  paths: z.optional(TEXTS),
  /** The named contexts. An `image` is a key of `bases`. */
  contexts: z.optional(z.record(z.string(), z.union([CONTEXT_FILES, z.object({ image: z.string() })]))),
  /** Whose uploads have the context. */
  uploadScope: z.string(),
  dockerfile: z.string(),
  args: TEXT_MAP,
  target: z.string(),
  labels: TEXT_MAP,
  noCache: z.boolean(),
  /** In base64. */
  secrets: TEXT_MAP,
  extraHosts: TEXTS,
  noNetwork: z.boolean(),
  shmBytes: z.number(),
  /** True for every build of a delegated stack. */
  isOfDeployer: z.boolean(),
  isOfAdmin: z.optional(z.boolean()),
  isPreview: z.optional(z.boolean()),
  /** Absent unless the stack is contained. */
  containment: z.optional(
    z.object({ stack: z.string(), ownIds: z.boolean(), blocksMetadata: z.boolean(), blocksNodePorts: z.boolean() }),
  ),
  /** Those that are closed to the build. */
  nodeAddresses: z.optional(TEXTS),
  /** All images that the build may use, by their names in the Dockerfile. */
  bases: z.record(z.string(), FETCH_ORDER),
  limits: z.object({ memoryBytes: z.number(), nanoCpus: z.number(), diskBytes: z.number(), timeMs: z.number() }),
})
export type BuildOrder = MessageOf<typeof BUILD_ORDER>

/**
 * The frames with which the node responds. An empty frame is a heartbeat. A frame with `built` or `failure` is the
 * last.
 */
export const BUILD_EVENT = z.object({
  log: z.optional(z.string()),
  built: z.optional(
    z.object({
      digest: DIGEST,
      architecture: z.string().check(z.regex(/^\w{1,16}$/)),
      hasTriggers: z.optional(z.boolean()),
      volumes: z.optional(TEXTS),
    }),
  ),
  failure: z.optional(
    z.object({
      message: ERROR_TEXT,
      isOfNode: z.boolean(),
      lacksSpace: z.optional(z.boolean()),
      lacksFiles: z.optional(z.boolean()),
    }),
  ),
})
export type BuildEvent = MessageOf<typeof BUILD_EVENT>

/** The frame of the stream `images.keep`. */
export const KEEP_ORDER = z.object({
  /** The digests of the images that no prune may remove from this node. */
  digests: listOf(DIGEST),
  /** Tags of built images that nothing needs any more. */
  obsolete: TEXTS,
  /** All stacks that have releases, and the keys of these releases' logs. */
  stacks: TEXTS,
  logs: listOf(KEY),
  /** The uploads to keep in addition to the uploads of the stacks' admins. */
  uploadScopes: z.optional(TEXTS),
  /** The images and trees that only old releases need, the oldest first. They are deleted when space is short. */
  spareImages: z.optional(listOf(DIGEST)),
  spareTrees: z.optional(listOf(DIGEST)),
})
export type KeepOrder = MessageOf<typeof KEEP_ORDER>

export const MISSING_FILES = z.object({ missing: listOf(DIGEST) })

const HELD_IMAGE = z.object({ architecture: z.string(), os: z.string(), isPulled: z.boolean() })

/** The limits of the reply to `images.compare`. */
export const MAX_EXAMPLES = 3
export const MAX_EXAMPLE_LENGTH = 100

export const BUILD_CALLS = {
  'files.has': { callers: MANAGERS, request: TREE, reply: z.boolean() },
  /** The node sends its tree to another one. */
  'files.send': { callers: MANAGERS, request: z.extend(TREE, { nodeId: ID }), reply: NOTHING },
  /** One round of an upload: a pack, then a frame with `MISSING_FILES` in the other direction. */
  'files.receive': { callers: MANAGERS, request: TREE, reply: 'stream' },
  /** Starts a build, or joins the one with this key. */
  'build.run': { callers: MANAGERS, request: z.object({ key: KEY }), reply: 'stream' },
  /** Ends the builds whose keys begin with this. */
  'build.cancel': { callers: MANAGERS, request: z.object({ key: KEY }), reply: NOTHING },
  /** The reply is this manager's copy of a log from the offset on, in base64. */
  'build.log': {
    callers: MANAGERS,
    request: z.object({ key: KEY, offset: z.int().check(z.nonnegative()) }),
    reply: z.string(),
  },
  /** The manager replaces its copy of a log by the longest that any manager has. */
  'build.copy-log': { callers: MANAGERS, request: z.object({ key: KEY }), reply: NOTHING },
  'images.find': {
    callers: MANAGERS,
    request: z.object({ reference: z.string() }),
    reply: z.object({ image: z.optional(HELD_IMAGE) }),
  },
  /** The reply names some of the files below the path that differ between two images of the node. */
  'images.compare': {
    callers: MANAGERS,
    request: z.object({ before: z.string(), after: z.string(), path: z.string() }),
    reply: listOf(z.string().check(z.maxLength(MAX_EXAMPLE_LENGTH)), MAX_EXAMPLES),
  },
  'images.fetch': { callers: MANAGERS, request: FETCH_ORDER, reply: NOTHING },
  'images.list': {
    callers: MANAGERS,
    request: NOTHING,
    reply: z.object({
      images: listOf(z.object({ digest: DIGEST, isPulled: z.boolean() })),
      kept: listOf(DIGEST),
      builtTags: TEXTS,
      hasFiles: z.boolean(),
      /** The node wants no copies of spare images. */
      isCrowded: z.optional(z.boolean()),
    }),
  },
  'images.keep': { callers: MANAGERS, request: NOTHING, reply: 'stream' },
} as const satisfies CallTable
