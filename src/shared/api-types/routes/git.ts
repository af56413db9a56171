/** Stacks that follow a repository. See docs/design/git.md. */
import * as z from 'zod/mini'
import { FLAG, INTEGER, TEXT, TEXT_MAP, TEXTS, TIME, type Infer, type RouteTable } from './declaration.ts'

/** They are stored with a branch. */
const CONSENTS = z.array(TEXT.check(z.maxLength(200))).check(z.maxLength(10))

export const PreviewOptions = z.object({
  /** For names of branches. `*` matches slashes too. */
  Pattern: TEXT,
  /** Such as `*.test.example.org`. */
  Domain: TEXT,
  Limit: INTEGER,
  /** After this time without a request, a preview stops. After the other one, it is removed. */
  SleepMs: INTEGER,
  ExpireMs: INTEGER,
  /** A stack whose volumes each new preview gets a copy of. */
  DataFrom: TEXT,
  /** The most that each task of a preview may use. */
  MemoryBytes: INTEGER,
})
export type PreviewOptions = Infer<typeof PreviewOptions>

/** A field that is absent keeps its value. An empty text removes it. */
export const StackGitUpdate = z.strictObject({
  /**
   * `https://…`, `ssh://…` or `git@host:path`, with an optional `#branch` or `#tag`. Another address drops all
   * credentials.
   */
  URL: z.optional(TEXT),
  /** Paths of Compose files in the repository. By default, the usual file at its top. */
  Files: z.optional(TEXTS),
  /** `TOKEN` or `USER:TOKEN`. No route returns it. */
  Token: z.optional(TEXT),
  /** Values of the header X-Registry-Auth, by domain. No route returns them. */
  RegistryAuth: z.optional(TEXT_MAP),
  /** Such as `ssh-ed25519 AAAA…`. Without one, the first key that the server shows is pinned. */
  HostKey: z.optional(TEXT),
  /** Roots for the server's certificate, as PEM. */
  CA: z.optional(TEXT),
  /** The repository's page, if commit statuses cannot go to the host of `URL`. */
  WebURL: z.optional(TEXT),
  /** Releases get an admin's permissions. So does whoever can push to the branch. */
  AdminRights: z.optional(FLAG),
  /** An empty `Pattern` removes all previews. */
  Previews: z.optional(z.partial(z.strictObject(PreviewOptions.shape))),
  /** Deploys the newest commit of the stack or preview, even if it was deployed before. */
  Redeploy: z.optional(FLAG),
  /** As in the request for a release, but for the next release only. */
  Confirmed: z.optional(CONSENTS),
  RotateWebhook: z.optional(FLAG),
})
export type StackGitUpdate = Infer<typeof StackGitUpdate>

/** A commit that is `refused` or `unchanged` has not become a release. */
export const CommitOutcome = z.enum(['running', 'complete', 'failed', 'refused', 'unchanged'])
export type CommitOutcome = Infer<typeof CommitOutcome>

export const FollowedBranch = z.object({
  Name: TEXT,
  /** Empty while it has no preview. */
  Stack: TEXT,
  /**
   * `pending`: a commit waits for its turn. `stopped`: it waits until the stack's stopped services are started.
   * `waiting`: the branch waits for a place among the previews.
   */
  State: z.enum([...CommitOutcome.options, 'pending', 'stopped', 'waiting', 'sleeping', 'removing', 'expired']),
  /** The last commit that was handled. */
  Commit: z.optional(TEXT),
  Subject: z.optional(TEXT),
  HandledAt: z.optional(TIME),
  Release: z.optional(INTEGER),
  URL: z.optional(TEXT),
  /** Only for those who may deploy the stack, because they may quote its files. */
  Error: z.optional(TEXT),
  Warnings: TEXTS,
})
export type FollowedBranch = Infer<typeof FollowedBranch>

export const StackGit = z.object({
  Stack: TEXT,
  /** Without the branch. */
  URL: TEXT,
  /** Empty until the server has named its default branch. A tag is `refs/tags/NAME`. */
  Branch: TEXT,
  Files: TEXTS,
  AdminRights: FLAG,
  HasToken: FLAG,
  /** The domains for which it has a login. */
  Registries: TEXTS,
  /** The public key, for SSH. */
  DeployKey: z.optional(TEXT),
  /** The fingerprint of the pinned key. */
  HostKey: z.optional(TEXT),
  /** Only for those who may deploy the stack. */
  WebhookPath: z.optional(TEXT),
  /** Why the repository cannot be read. */
  Error: z.optional(TEXT),
  /** Why the forge has refused the last commit status. */
  StatusError: z.optional(TEXT),
  /** The cluster was restored, and reads no repository until `essaim backup resume`. */
  Paused: z.optional(FLAG),
  /** The services that somebody has changed by hand since the last release from git. */
  Drift: TEXTS,
  Previews: z.optional(PreviewOptions),
  /** Only in the response to the change that delegates the stack: its new grants, as options of `stack grant`. */
  Granted: z.optional(TEXT),
  /** The stack's own branch comes first, once the repository was read. */
  Branches: z.array(FollowedBranch),
})
export type StackGit = Infer<typeof StackGit>

/** What has been set for a repository, without credentials. */
export const GitSettings = z.object({
  ...z.pick(StackGit, { URL: true, Branch: true, Files: true, AdminRights: true, HasToken: true }).shape,
  ...z.pick(StackGit, { Registries: true, Previews: true }).shape,
  /** The pinned key itself. */
  HostKey: TEXT,
  CA: TEXT,
  WebURL: TEXT,
})
export type GitSettings = Infer<typeof GitSettings>

export const GitPlan = z.object({
  ...GitSettings.shape,
  ChangesToken: FLAG,
  /** The domains whose login would change. */
  ChangedRegistries: TEXTS,
})
export type GitPlan = Infer<typeof GitPlan>

export const StackSettingsJson = z.object({
  Name: TEXT,
  /** Absent if neither a release nor an admin has decided that. */
  Contained: z.optional(FLAG),
  Git: z.optional(GitSettings),
})
export type StackSettingsJson = Infer<typeof StackSettingsJson>

export const GIT_ROUTES = {
  /** Returns the repository that a stack follows. For a preview, it is that of its stack. */
  'GET /stacks/{name}/git': { role: 'viewer', reply: StackGit },
  /** Lets a stack follow a repository, or changes how it does. */
  'POST /stacks/{name}/git': { role: 'deployer', body: StackGitUpdate, reply: StackGit },
  /** Checks a change, and returns the settings as they would be stored. Changes nothing. */
  'POST /stacks/{name}/git/plan': { role: 'admin', body: StackGitUpdate, reply: GitPlan },
  /** Lists the repository and the containment of each stack, also before its first release. Previews are left out. */
  'GET /stack-settings': { role: 'admin', reply: z.array(StackSettingsJson) },
  /** Stops following, and removes the previews. For a preview, removes it until its next commit. */
  'DELETE /stacks/{name}/git': { role: 'deployer', status: 204 },
} satisfies RouteTable
