/**
 * Stacks and their releases (Essaim only; docs/design/releases.md). Times are RFC 3339.
 *
 *     GET  /stacks                                  → NewestRelease[], one for each stack with releases
 *     GET  /stacks/{name}                           → StackSpecs
 *     POST /stacks/{name}/plan                      ReleaseRequest | RollbackRequest → ReleasePlan; changes nothing
 *     POST /stacks/{name}/releases                  ReleaseRequest | RollbackRequest → Release
 *     GET  /stacks/{name}/releases                  → Release[], newest first
 *     GET  /stacks/{name}/releases/{number}         → Release
 *     GET  /stacks/{name}/releases/{number}/content → ReleaseContent
 *     GET  /stacks/{name}/releases/{number}/log     → text of its builds, from the byte `offset` to what exists now
 *     POST /stacks/{name}/releases/{number}/cancel  → Release
 *     POST /stacks/{name}/files/{tree}              a pack of files (src/stacks/file-trees/transfer.ts) → MissingFiles
 */

type Json = Readonly<Record<string, unknown>>

/** What a client has to know to give a Compose file the meaning with which the stack runs. */
export interface StackSpecs {
  /** Those of the stack's services; none for a new stack. */
  readonly Specs: readonly Json[]
  /** Those of its kept releases. */
  readonly EarlierSpecs: readonly Json[]
  /** The names of the stack's volumes, which outlive its services. */
  readonly Volumes: readonly string[]
  /** All networks of the cluster that the user sees. */
  readonly Networks: readonly { readonly Id: string; readonly Name: string; readonly Driver: string }[]
}

/** The stack as it should be. Names are those in the cluster, so they begin with the stack's name as a rule. */
export interface ReleaseRequest extends ReleaseOptions {
  readonly Services: readonly ReleaseService[]
  readonly Networks: readonly ReleaseNetwork[]
  readonly Secrets: readonly ReleaseFile[]
  readonly Configs: readonly ReleaseFile[]
  /** The Compose files as they were written. The cluster keeps them for people, and never interprets them. */
  readonly Sources: readonly ReleaseSource[]
  /** The commit of the project, with `-dirty` if files differ from it. */
  readonly Commit?: string
  /** Whether to remove the stack's objects that the request does not have. Volumes are never removed. */
  readonly Prune?: boolean
  /** When a tag is looked up in its registry, as for `--resolve-image`. Default: `always`. */
  readonly ResolveImage?: 'always' | 'changed' | 'never'
  /** The value of the header X-Registry-Auth for each image that needs one. */
  readonly RegistryAuth?: Readonly<Record<string, string>>
  /** A stack from which the volumes of this new stack are filled. */
  readonly DataFrom?: string
  readonly DataChecks?: readonly DataCheck[]
}

/** What must be true of the nodes, or a service would start without data that its author expects. */
export interface DataCheck {
  /** `volume`: a node has this volume. `no-files`: no node has files at this path, for which a new volume stands. */
  readonly Kind: 'volume' | 'no-files'
  readonly Name: string
  /** The start of the refusal, such as a file and a line. */
  readonly Place: string
}

/** Files that keep an empty folder in git, or that a Mac leaves behind. A folder with only these counts as empty. */
export const PLACEHOLDER_FILES: readonly string[] = ['.gitkeep', '.keep', '.gitignore', '.DS_Store']

/** Makes a new release with the content of an earlier one. */
export interface RollbackRequest extends ReleaseOptions {
  /** The number of a release, or 0 for the newest complete one that differs from what runs. */
  readonly RollbackTo: number
  /** Whether known databases get the images of that release too. By default, they never get an older one. */
  readonly OlderDatabases?: boolean
}

export interface ReleaseOptions {
  /** The `ID` of each of the plan's `Questions` to which the user has said yes. A release with an open one is refused. */
  readonly Confirmed?: readonly string[]
  /** The `Digest` of the plan that the user has reviewed. The release is refused if its plan is another. */
  readonly PlanDigest?: string
  /** After this time the release fails, and goes back. */
  readonly TimeoutMs?: number
}

export interface ReleaseService {
  /**
   * The body of `POST /services/create`. It names secrets, configs and networks without their ids. A job of the release,
   * such as a migration, has the mode `ReplicatedJob`.
   */
  readonly Spec: Json
  readonly DependsOn?: readonly ReleaseDependency[]
  /** Compose's `pre_start`: specs of jobs that run one after another, before this service is created or changed. */
  readonly PreStart?: readonly Json[]
  /** Its result replaces the image of `Spec`, and of each step in `PreStart` that has the same image. */
  readonly Build?: ReleaseBuild
  /** Files and folders of the project, which the tasks get as read-only mounts. */
  readonly Shipped?: readonly ShippedPath[]
}

export interface ReleaseDependency {
  readonly Service: string
  /** `in-order` stands for a `depends_on` that is a list of names. It only sets the order of the changes. */
  readonly Condition: 'in-order' | 'service_started' | 'service_healthy' | 'service_completed_successfully'
  /** When false, the release continues if the dependency fails. */
  readonly Required: boolean
}

export interface ReleaseBuild {
  /** The digest of a tree of files that the client has uploaded for this stack. A plan needs no upload. */
  readonly Context: string
  /** The text of the Dockerfile. */
  readonly Dockerfile: string
  readonly Args?: Readonly<Record<string, string>>
  readonly Target?: string
  readonly Labels?: Readonly<Record<string, string>>
  /** For `RUN --mount=type=secret,id=ID`: the data of each ID, in base64. The cluster forgets it after the build. */
  readonly Secrets?: Readonly<Record<string, string>>
  /** The value of the header X-Registry-Auth for the registries of base images, by domain, such as `docker.io`. */
  readonly RegistryAuth?: Readonly<Record<string, string>>
  /** As `host:address`. */
  readonly ExtraHosts?: readonly string[]
  readonly Network?: 'none'
  /** In bytes. */
  readonly ShmSize?: number
  /** Such as `linux/arm64`. Default: that of the nodes on which the service can run. */
  readonly Platform?: string
  readonly NoCache?: boolean
  readonly Pull?: boolean
}

export interface MissingFiles {
  /** The digests of the objects that the next pack must have. Empty when the tree is complete. */
  readonly Missing: readonly string[]
}

export interface ShippedPath {
  /** As `ReleaseBuild.Context`. */
  readonly Context: string
  /** The path in that tree; empty for all of it. */
  readonly Subpath: string
  /** The path in the container. */
  readonly Target: string
}

export interface ReleaseNetwork {
  readonly Name: string
  /** An external network must exist, and is never changed. */
  readonly External: boolean
  /** The body of `POST /networks/create`. */
  readonly Request: Json
}

/** A secret or a config. */
export interface ReleaseFile {
  readonly Name: string
  readonly External: boolean
  readonly Labels: Readonly<Record<string, string>>
  /** Base64. If it is missing, the current data is kept. No route returns the data of a secret. */
  readonly Data?: string
  readonly Templating?: { readonly Name: string }
  readonly Driver?: Json
}

export interface ReleaseSource {
  /** The path below the project's folder. */
  readonly Name: string
  readonly Text: string
}

/** What a release would do. A release that would be refused has no plan: the route answers with the refusal. */
export interface ReleasePlan {
  readonly Digest: string
  /** Empty if nothing would change. */
  readonly Changes: readonly ReleaseChange[]
  /** Sentences for the user, such as that a service is no longer in the file. */
  readonly Warnings: readonly string[]
  readonly Questions: readonly ReleaseQuestion[]
}

/** Something that the release does only if the user insists, such as starting an older database on newer files. */
export interface ReleaseQuestion {
  readonly ID: string
  /** Says what would happen, and why that may be wrong. */
  readonly Text: string
}

export interface ReleaseChange {
  readonly Action: 'create' | 'update' | 'remove' | 'run'
  readonly Kind: 'service' | 'job' | 'network' | 'secret' | 'config' | 'volume'
  readonly Name: string
  /** What it means for the running stack, such as `replaces its tasks`. */
  readonly Effect?: string
  readonly Fields?: readonly ReleaseFieldChange[]
}

export interface ReleaseFieldChange {
  /** The key of the Compose file if it has a common one, and otherwise the field of the API. */
  readonly Field: string
  /** Missing if the field is added. The values of variables are never shown. */
  readonly Before?: string
  /** Missing if the field is removed. */
  readonly After?: string
}

/** `running` and `reverting` are the states of a release in progress. The others are final. */
export type ReleaseState = 'running' | 'reverting' | 'complete' | 'failed' | 'cancelled'

export interface Release {
  readonly Stack: string
  /** Counts from 1 for each stack. */
  readonly Number: number
  /** `services` stands for changes of single services, as the stock `docker stack deploy` makes them. */
  readonly Origin: 'deploy' | 'rollback' | 'services'
  /** For a rollback, the release whose content it has. */
  readonly RollbackTo?: number
  /** Empty for the local socket. */
  readonly User: string
  readonly Commit?: string
  readonly CreatedAt: string
  readonly EndedAt?: string
  readonly State: ReleaseState
  /** Why it has failed, in one sentence. */
  readonly Error?: string
  /** The task that made it fail. Its log has the details. */
  readonly FailedTask?: string
  /** The end of that log. It is kept here, because going back may remove the task. */
  readonly LastLines?: readonly string[]
  /** Its images that neither a reachable node nor a backup has. A rollback to it would fail. */
  readonly LostImages?: readonly string[]
  /** Sentences about the result: a database that stays, migrations that have run, too few requests to judge by. */
  readonly Notes: readonly string[]
  readonly Changes: readonly ReleaseChange[]
  /** In their order. Going back adds steps. */
  readonly Steps: readonly ReleaseStep[]
}

export type NewestRelease = Pick<Release, 'Stack' | 'Number' | 'Origin' | 'State'>

export interface ReleaseStep {
  readonly Kind: 'build' | 'distribute' | 'copy' | 'job' | 'update' | 'remove' | 'watch' | 'revert'
  /** The service; empty for a step of the whole stack. */
  readonly Name: string
  readonly State: 'pending' | 'running' | 'done' | 'failed' | 'skipped'
  /** How far it is, or what it waits for: `2 of 3 tasks run`. */
  readonly Progress?: string
}

/** Only for users who may read the stack's variables, because files and specs can contain passwords. */
export interface ReleaseContent {
  readonly Sources: readonly ReleaseSource[]
  /** Service specs as the Engine API shows them, with the digests of their images. */
  readonly Specs: readonly Json[]
  /** By service: the uploaded files from which its images were made. */
  readonly Inputs: Readonly<Record<string, Pick<ReleaseService, 'Build' | 'Shipped'>>>
}

/** With the steps of `pre_start`. The leader serves nobody else while it plans. */
export const MAX_RELEASE_SERVICES = 300

export const isInProgress = ({ State }: Pick<Release, 'State'>): boolean => State === 'running' || State === 'reverting'

/** Returns true if the release makes its stack exist, also without services: it is building, or has failed. */
export const isUnfinished = (release: NewestRelease): boolean =>
  release.Origin !== 'services' && (isInProgress(release) || release.State === 'failed')
