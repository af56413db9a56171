/** Pulling the images of a stack. See docs/design/tags.md. */
import * as z from 'zod/mini'
import { FLAG, TEXT, type Infer, type RouteTable } from './declaration.ts'

/** As many as a release may have services. */
const MAX_IMAGES = 300

export const StackPullRequest = z.strictObject({
  Images: z
    .array(
      z.strictObject({
        /** The full name of a service that uses the image. It need not exist yet. */
        Service: TEXT,
        Image: TEXT,
        /** The value of the header X-Registry-Auth. It is not stored. Default: the login that the service has. */
        RegistryAuth: z.optional(TEXT),
        /** Keep the stack's version of the tag, if it has one. */
        OnlyIfMissing: z.optional(FLAG),
      }),
    )
    .check(z.maxLength(MAX_IMAGES)),
  /** Record the other images although a lookup has failed. */
  IgnoreFailures: z.optional(FLAG),
})
export type StackPullRequest = Infer<typeof StackPullRequest>

export const PulledImage = z.object({
  Image: TEXT,
  State: z.enum([
    // The stack has not used this version so far, or not in all services.
    'pulled',
    // The stack already has the newest version.
    'current',
    // The image has a digest in its name, or `OnlyIfMissing` applies.
    'kept',
    // It was built or loaded on a manager.
    'local',
    'failed',
  ]),
  /** Only for `pulled` and `current`. */
  Digest: z.optional(TEXT),
  /** Only for `failed`. */
  Error: z.optional(TEXT),
})
export type PulledImage = Infer<typeof PulledImage>

export const StackPullReply = z.object({
  /** In the order of the request. */
  Images: z.array(PulledImage),
  /** False if the stack keeps all its versions, because a lookup has failed. */
  IsRecorded: FLAG,
})

export const PULL_ROUTES = {
  /** Records the newest version of each tag for the stack's next release. It changes no service. */
  'POST /stacks/{name}/pull': { role: 'deployer', long: true, body: StackPullRequest, reply: StackPullReply },
} as const satisfies RouteTable
