/**
 * Stacks that follow a branch of a repository (Essaim only; docs/design/git.md).
 *
 *     GET    /stacks/{name}/git → StackGit; for a preview, that of its stack
 *     POST   /stacks/{name}/git StackGitUpdate → StackGit
 *     DELETE /stacks/{name}/git stops following, and removes the previews; for a preview, removes it until its next commit
 */

/** A field that is absent keeps its value. An empty text removes it. */
export interface StackGitUpdate {
  /** `https://…`, `ssh://…` or `git@host:path`, with an optional `#branch`. Another address drops all credentials. */
  readonly URL?: string
  /** Paths of Compose files in the repository. By default, the usual file at its top. */
  readonly Files?: readonly string[]
  /** `TOKEN` or `USER:TOKEN`. No route returns it. */
  readonly Token?: string
  /** Values of the header X-Registry-Auth, by domain. No route returns them. */
  readonly RegistryAuth?: Readonly<Record<string, string>>
  /** Such as `ssh-ed25519 AAAA…`. Without one, the first key that the server shows is pinned. */
  readonly HostKey?: string
  /** Roots for the server's certificate, as PEM. */
  readonly CA?: string
  /** The repository's page, if commit statuses cannot go to the host of `URL`. */
  readonly WebURL?: string
  /** Releases get an admin's rights. So does whoever can push to the branch. */
  readonly AdminRights?: boolean
  /** An empty `Pattern` removes all previews. */
  readonly Previews?: Partial<PreviewOptions>
  /** Deploys the newest commit of the stack or preview, also if it was deployed before. */
  readonly Redeploy?: boolean
  /** As in `ReleaseOptions`, for the next release only. */
  readonly Confirmed?: readonly string[]
  readonly RotateWebhook?: boolean
}

export interface PreviewOptions {
  /** For names of branches. `*` matches slashes too. */
  readonly Pattern: string
  /** Such as `*.test.example.org`. */
  readonly Domain: string
  readonly Limit: number
  /** After this time without a request, a preview stops. After the other one, it is removed. */
  readonly SleepMs: number
  readonly ExpireMs: number
  /** A stack whose volumes each new preview gets a copy of. */
  readonly DataFrom: string
  /** The most that each task of a preview may use. */
  readonly MemoryBytes: number
}

export interface StackGit {
  readonly Stack: string
  /** Without the branch. */
  readonly URL: string
  /** Empty until the server has named its default branch. */
  readonly Branch: string
  readonly Files: readonly string[]
  readonly AdminRights: boolean
  readonly HasToken: boolean
  /** The domains for which it has a login. */
  readonly Registries: readonly string[]
  /** The public key, for SSH. */
  readonly DeployKey?: string
  /** The fingerprint of the pinned key. */
  readonly HostKey?: string
  /** Only for those who may deploy the stack. */
  readonly WebhookPath?: string
  /** Why the repository cannot be read. */
  readonly Error?: string
  /** Why the forge has refused the last commit status. */
  readonly StatusError?: string
  /** The cluster was restored, and reads no repository until `essaim backup resume`. */
  readonly Paused?: boolean
  /** The services that somebody has changed by hand since the last release from git. */
  readonly Drift: readonly string[]
  readonly Previews?: PreviewOptions
  /** The stack's own branch comes first, once the repository was read. */
  readonly Branches: readonly FollowedBranch[]
}

export interface FollowedBranch {
  readonly Name: string
  /** Empty while it has no preview. */
  readonly Stack: string
  /** `pending`: a commit waits for its turn. `waiting`: the branch waits for a place among the previews. */
  readonly State: CommitOutcome | 'pending' | 'waiting' | 'sleeping' | 'removing' | 'expired'
  /** The last commit that was handled. */
  readonly Commit?: string
  readonly Subject?: string
  readonly HandledAt?: string
  readonly Release?: number
  readonly URL?: string
  /** Only for those who may deploy the stack, because they may quote its files. */
  readonly Error?: string
  readonly Warnings: readonly string[]
}

/** A commit that is `refused` or `unchanged` has not become a release. */
export type CommitOutcome = 'running' | 'complete' | 'failed' | 'refused' | 'unchanged'

/** A stack ignores further branches, so that its record stays small. */
export const MAX_BRANCHES = 200

/** The user of releases from git. */
export const GIT_USER = 'git'

/** Added to a stack's name, this names the variables of its previews. No stack can have such a name. */
export const PREVIEW_VARIABLES = '.previews'

export const stackOfVariables = (id: string): string =>
  id.endsWith(PREVIEW_VARIABLES) ? id.slice(0, -PREVIEW_VARIABLES.length) : id

export const shortCommit = (commit: string): string => commit.slice(0, 8)
