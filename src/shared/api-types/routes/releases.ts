/** Stacks and their releases. See docs/design/releases.md. */
import * as z from 'zod/mini'
import { Cause } from './causes.ts'
import {
  between,
  FLAG,
  INTEGER,
  JSON_OBJECT,
  TEXT,
  TEXT_MAP,
  TEXTS,
  TIME,
  type Infer,
  type RouteTable,
} from './declaration.ts'
import { KeptEnvFiles, ReleaseVariables, RunningValues, VariableUsage } from './stack-variables.ts'

/** The inputs of all builds of a release are one entry of the Raft log. */
const MAX_DOCKERFILE_LENGTH = 128 << 10
const MAX_SHIPPED_PATHS = 100
const MAX_LISTED_FILES = 2_500
/** They must fit into one call to a node. */
const MAX_DATA_CHECKS = 200

const TREE = TEXT.check(z.regex(/^sha256:[a-f0-9]{64}$/, 'must be the digest of an uploaded tree of files'))
const RELEASE_PARAMS = z.object({ number: INTEGER.check(z.minimum(0)) })

/** The secrets and configs whose files git does not track. The names lack the suffix of a version. */
export const UntrackedSources = z.object({
  Secrets: TEXTS,
  Configs: TEXTS,
})
export type UntrackedSources = Infer<typeof UntrackedSources>

/** The facts by which a project is recognised, whichever checkout it comes from. */
export const ProjectTraits = z.object({
  /** The name of the directory. */
  Folder: TEXT,
  /** Words that are typical of the project, such as the names of its services and files. */
  Marks: TEXTS,
})
export type ProjectTraits = Infer<typeof ProjectTraits>

export const ReleaseSource = z.object({
  /** The path below the project's directory. */
  Name: TEXT,
  Text: TEXT,
  /**
   * Only for a file that was named, and not included or extended: its path from the top of its repository, or else as
   * it was named. `-` is standard input.
   */
  Path: z.optional(TEXT),
})
export type ReleaseSource = Infer<typeof ReleaseSource>

/** What a client has to know about a stack to turn a Compose file into a release. */
export const StackSpecs = z.object({
  /** Those of the stack's services; none for a new stack. */
  Specs: z.array(JSON_OBJECT),
  /** Those of its kept releases. */
  EarlierSpecs: z.array(JSON_OBJECT),
  /** The names of the stack's volumes, which outlive its services. */
  Volumes: TEXTS,
  /** Those that a complete release has used. A copy of a client's files goes only into other volumes. */
  FilledVolumes: TEXTS,
  /** The cluster's feature level. */
  FeatureLevel: z.int(),
  /** All networks of the cluster that the user sees. */
  Networks: z.array(z.object({ Id: TEXT, Name: TEXT, Driver: TEXT, Labels: z.optional(z.record(TEXT, TEXT)) })),
  /** The services whose builds need their whole contexts, because of ONBUILD. */
  WholeContexts: TEXTS,
  /** That of the release that runs, if it has recorded one. */
  VariableUsage: z.optional(VariableUsage),
  KeptEnvFiles: z.optional(KeptEnvFiles),
  /** That of the newest release that has one, and that is complete or has live changes. */
  Commit: z.optional(TEXT),
  /** That of the newest complete or running release that came from a client's directory. */
  Project: z.optional(ProjectTraits),
  /** The Compose files of the newest deployment, even if that has failed. */
  Sources: z.optional(z.array(ReleaseSource)),
  /** The digests of that deployment's build contexts and mounted files. */
  Uploads: z.optional(TEXTS),
  /** When that deployment began. */
  DeployedAt: z.optional(TIME),
  /**
   * The Compose files of the running release, or of the last one before it that came from a directory or a commit.
   * Without such a release, those of the newest one that has any.
   */
  RunningSources: z.optional(z.array(ReleaseSource)),
})
export type StackSpecs = Infer<typeof StackSpecs>

/** A risk that needs the user's consent, such as starting an older database on newer files. */
export const ReleaseQuestion = z.object({
  /** What it means to a user, such as `data-loss`. Clients show the entries of one risk as one question. */
  Risk: z.optional(TEXT),
  /** The exact effect and its object, for programs. It accepts nothing: see `Token`. */
  ID: TEXT,
  /** Says what would happen, and why that may be wrong. */
  Text: TEXT,
})
export type ReleaseQuestion = Infer<typeof ReleaseQuestion>

export const ReleaseOptions = z.object({
  /**
   * The plan's `Token`, if the user accepts its risks. `local-variables` accepts that one risk. The list
   * also has the flags `upgrade-database`, `pull` and `skip-traffic-check`.
   */
  Confirmed: z.optional(TEXTS),
  /** The `Digest` of the plan that the user has reviewed. The release is refused if its plan is another. */
  PlanDigest: z.optional(TEXT),
  /** After this time the release fails. Default: 30 minutes, which work on data extends to at most a day. */
  TimeoutMs: z.optional(INTEGER),
})
export type ReleaseOptions = Infer<typeof ReleaseOptions>

export const ReleaseDependency = z.object({
  Service: TEXT,
  /** `in-order` stands for a `depends_on` that is a list of names. It only sets the order of the changes. */
  Condition: z._default(
    z.enum(['in-order', 'service_started', 'service_healthy', 'service_completed_successfully']),
    'in-order',
  ),
  /** When false, the release continues if the dependency fails. */
  Required: z._default(FLAG, true),
  /** The service restarts when this dependency is restarted, or when a release replaces its tasks. */
  Restart: z.optional(FLAG),
})
export type ReleaseDependency = Infer<typeof ReleaseDependency>

export const UploadedContext = z.strictObject({
  /** The digest of a tree of files that the client has uploaded for this stack. A plan needs no upload. */
  Context: TREE,
  /** The tree has only the files of these sources of the Dockerfile. A build that reads others fails. */
  Paths: z.optional(TEXTS),
})
export type UploadedContext = Infer<typeof UploadedContext>

/** Files, the name of an image, or the `Name` of one of the build's `Bases`. */
export const AdditionalContext = z.union([
  UploadedContext,
  z.strictObject({ Image: TEXT }),
  z.strictObject({ Base: TEXT }),
])
export type AdditionalContext = Infer<typeof AdditionalContext>

export const BuildOptions = z.strictObject({
  ...UploadedContext.shape,
  /** Each replaces the image or stage of its name, in `FROM` and `--from`. */
  Contexts: z.optional(z.record(TEXT, AdditionalContext)),
  /** The text of the Dockerfile. */
  Dockerfile: TEXT.check(z.minLength(1), z.maxLength(MAX_DOCKERFILE_LENGTH, 'is longer than 128 KiB')),
  Args: z.optional(TEXT_MAP),
  Target: z.optional(TEXT),
  Labels: z.optional(TEXT_MAP),
  /** For `RUN --mount=type=secret,id=ID`: the data of each ID, in base64. The cluster forgets it after the build. */
  Secrets: z.optional(z.record(TEXT, z.base64('must be base64'))),
  /** As `host:address`. */
  ExtraHosts: z.optional(TEXTS),
  Network: z.optional(z.literal('none')),
  /** In bytes. */
  ShmSize: z.optional(INTEGER.check(z.minimum(0))),
  /** Such as `linux/arm64`. Default: that of the nodes on which the service can run. */
  Platform: z.optional(TEXT.check(z.regex(/^linux\/\w+(\/\w+)?$/, 'must be a platform such as linux/arm64'))),
  NoCache: z.optional(FLAG),
  Pull: z.optional(FLAG),
})
export type BuildOptions = Infer<typeof BuildOptions>

export const BaseBuild = z.strictObject({
  ...BuildOptions.shape,
  /** That of its service, which need not be in the release. A release builds each name once. */
  Name: TEXT.check(z.maxLength(128)),
})
export type BaseBuild = Infer<typeof BaseBuild>

export const ReleaseBuild = z.strictObject({
  ...BuildOptions.shape,
  /** The value of the header X-Registry-Auth for the registries of base images, by domain, such as `docker.io`. */
  RegistryAuth: z.optional(TEXT_MAP),
  /** The other builds of the project that it needs. Each may use those before it. */
  Bases: z.optional(z.array(BaseBuild).check(z.maxLength(20))),
})
export type ReleaseBuild = Infer<typeof ReleaseBuild>

/** The files of a read-only mount. A plan compares them with those that run. */
export const ShippedListing = z.object({
  /** The path in the project, such as `./keys`. */
  Name: TEXT,
  /** The files that git does not track, as pairs like those of `SeedFiles`. */
  Untracked: z.array(TEXTS).check(z.maxLength(MAX_LISTED_FILES)),
  /** The other files. If the lists are too long, these are left out first. */
  Tracked: z.array(TEXTS).check(z.maxLength(MAX_LISTED_FILES)),
  /** Whether the two lists have all files. */
  IsComplete: FLAG,
  /** Covers all untracked files, including those that are left out. */
  UntrackedDigest: TEXT,
})
export type ShippedListing = Infer<typeof ShippedListing>

export const ShippedPath = z.strictObject({
  /** As `ReleaseBuild.Context`. */
  Context: TREE,
  /** The path in that tree; empty for all of it. */
  Subpath: TEXT,
  /** The path in the container. */
  Target: TEXT,
  /** The files are no mount of their own. Their image becomes this field of the `Seed` of the volume at `Target`. */
  Seed: z.optional(z.enum(['Image', 'CopyImage'])),
  /** Only without `Seed`. */
  Listing: z.optional(ShippedListing),
})
export type ShippedPath = Infer<typeof ShippedPath>

export const ReleaseService = z.object({
  /**
   * The body of `POST /services/create`. It names secrets, configs and networks without their ids. A job of the
   * release, such as a migration, has the mode `ReplicatedJob`.
   */
  Spec: JSON_OBJECT,
  DependsOn: z.optional(z.array(ReleaseDependency)),
  /** Compose's `pre_start`: specs of jobs that run one after another, before this service is created or changed. */
  PreStart: z.optional(z.array(JSON_OBJECT)),
  /** Its result replaces the image of `Spec`, and of each step in `PreStart` that has the same image. */
  Build: z.optional(ReleaseBuild),
  /**
   * With `always`, each release takes the newest version of the tag, also for its other services. Otherwise the stack
   * keeps its version until a pull. `missing` has the effect of `KeepsImages` for this service.
   */
  PullPolicy: z.optional(z.enum(['always', 'missing'])),
  /** Compose's `restart: "no"`: without a restart policy in `Spec`, the service is never restarted. */
  MayExit: z.optional(z.boolean()),
  /** Compose's `restart: unless-stopped`: it is no problem if a `docker stop` outlasts a reboot. */
  RestartsUnlessStopped: z.optional(z.boolean()),
  /** The file has `deploy.restart_policy`, so a container that turns unhealthy is restarted. */
  HasRestartPolicy: z.optional(z.boolean()),
  /** The file has `deploy.replicas`, so a service without a restart policy is always restarted. */
  HasReplicas: z.optional(z.boolean()),
  /** Its tasks are replaced even if nothing has changed. Their volumes stay. */
  Recreate: z.optional(FLAG),
  /** Compose's `container_name`, by which the routes for containers find the replica. It has no effect on a job. */
  ContainerName: z.optional(z.string().check(z.maxLength(255))),
  /** Files and directories of the project, which the tasks get as read-only mounts. */
  Shipped: z.optional(z.array(ShippedPath).check(z.maxLength(MAX_SHIPPED_PATHS))),
})
export type ReleaseService = Infer<typeof ReleaseService>

export const ReleaseNetwork = z.object({
  Name: TEXT,
  /** An external network must exist, and is never changed. */
  External: z._default(FLAG, false),
  /** The body of `POST /networks/create`. */
  Request: z._default(JSON_OBJECT, {}),
})
export type ReleaseNetwork = Infer<typeof ReleaseNetwork>

/** A secret or a config. */
export const ReleaseFile = z.object({
  Name: TEXT,
  External: z._default(FLAG, false),
  Labels: z._default(TEXT_MAP, {}),
  /** Base64. If it is missing, the current data is kept. Only an admin's export returns the data of a secret. */
  Data: z.optional(TEXT),
  Templating: z.optional(z.object({ Name: TEXT })),
  Driver: z.optional(JSON_OBJECT),
})
export type ReleaseFile = Infer<typeof ReleaseFile>

/** What must be true of the nodes, or a service would start without data that its author expects. */
export const DataCheck = z.object({
  /** `volume`: a node has this volume. `no-files`: no node has files at this path, for which a new volume stands. */
  Kind: z.enum(['volume', 'no-files']),
  Name: TEXT,
  /** The start of the refusal, such as a file and a line. */
  Place: z._default(TEXT, ''),
})
export type DataCheck = Infer<typeof DataCheck>

/** What the client knows about its directory. With it, the cluster notices the wrong project, or an old checkout. */
export const ReleaseProject = z.object({
  ...ProjectTraits.shape,
  /** Whether the checkout lacks the `Commit` of `GET /stacks/{name}`. */
  LacksCommit: FLAG,
  /** Whether the directory is in a git repository, even if that has no commit. */
  IsInGit: z.optional(FLAG),
  Untracked: z.optional(UntrackedSources),
})
export type ReleaseProject = Infer<typeof ReleaseProject>

/** The stack as it should be. Names are those in the cluster, so they begin with the stack's name as a rule. */
export const ReleaseRequest = z.object({
  ...ReleaseOptions.shape,
  Services: z.array(ReleaseService),
  /**
   * Makes the release partial: the names of the project's other services. The release neither changes, starts, awaits
   * nor prunes them.
   */
  Unselected: z.optional(TEXTS),
  /** The services whose profiles are not enabled. They are left alone too, but the release counts as a whole one. */
  Inactive: z.optional(TEXTS),
  /**
   * When an image is built. `changed`, the default: if any input has changed. `changed-files`: the same, but the
   * `BuildArgs` of an earlier build are no change. `missing`: only if the stack has no image for the service. `never`:
   * the release is refused in that case.
   */
  Rebuild: z.optional(z.enum(['changed', 'changed-files', 'missing', 'never'])),
  /** The release only builds the images of `Services`, for a later release. It changes no service. */
  BuildOnly: z.optional(FLAG),
  /** With `BuildOnly`: arguments that override those of each build. */
  BuildArgs: z.optional(TEXT_MAP),
  /** The seconds between the stop signal and SIGKILL for the replaced tasks. Default: their `stop_grace_period`. */
  StopTimeout: z.optional(between(0, 86_400)),
  Networks: z.array(ReleaseNetwork),
  Secrets: z.array(ReleaseFile),
  Configs: z.array(ReleaseFile),
  /** The Compose files as they were written. A later deployment that names no files uses the same names. */
  Sources: z.array(ReleaseSource),
  /** The commit of the project, with `-dirty` if files differ from it. */
  Commit: z.optional(TEXT),
  CommitSubject: z.optional(TEXT),
  CommitAuthor: z.optional(TEXT),
  Project: z.optional(ReleaseProject),
  /** Without it, a rollback to this release brings its values back, and `ApplyVariables` is refused. */
  Variables: z.optional(ReleaseVariables),
  /** Whether to remove the stack's objects that the request does not have. Volumes are never removed. */
  Prune: z.optional(FLAG),
  /** When a tag is looked up in its registry, as for `--resolve-image`. Default: `always`. */
  ResolveImage: z.optional(z.enum(['always', 'changed', 'never'])),
  /**
   * The user does not expect newer images. Without it, a request that changes nothing is refused if the tag of a
   * service without data or `PullPolicy` has moved.
   */
  KeepsImages: z.optional(FLAG),
  /** With `KeepsImages`: the plan still warns of such tags. */
  NamesNewerImages: z.optional(FLAG),
  /** The value of the header X-Registry-Auth for each image that needs one. */
  RegistryAuth: z.optional(TEXT_MAP),
  /**
   * The name of one of the `Services`. The release only prepares a command with its settings, and changes no service
   * that runs. `POST /stacks/{name}/runs` then starts the command.
   */
  Run: z.optional(TEXT),
  /** A stack from which the volumes of this new stack are filled. */
  DataFrom: z.optional(TEXT),
  /** No stored value has chosen the client's files, variables or images. A delegated stack needs this. */
  LimitsVariables: z.optional(FLAG),
  /** The release from whose `Inputs` the client has copied `Build` and `Shipped`. A delegated stack builds none. */
  InputsFrom: z.optional(z.int()),
  /**
   * The files that each volume gets as the `Image` of its seed: a `FileList`, and the JSON of its `SeedManifest`, as in
   * src/shared/api-types/seeds.ts. Without them, the plan asks about every file that production could lose.
   */
  SeedFiles: z.optional(
    z.array(z.object({ Volume: TEXT, Files: z.array(TEXTS.check(z.length(2))), Manifest: z.optional(TEXT) })),
  ),
  /** The sources of bind mounts that an admin's release may create as directories, if no node has them. */
  NewHostDirectories: z.optional(TEXTS),
  DataChecks: z.optional(z.array(DataCheck).check(z.maxLength(MAX_DATA_CHECKS))),
  /** The risks that the client has found in the Compose files. The plan lists them with its own. */
  Questions: z.optional(z.array(ReleaseQuestion).check(z.maxLength(1_000))),
})
export type ReleaseRequest = Infer<typeof ReleaseRequest>

/** Makes a new release with the content of an earlier one. */
export const RollbackRequest = z.object({
  ...ReleaseOptions.shape,
  /** The number of a release, or 0 for the newest complete one that differs from what runs. */
  RollbackTo: INTEGER,
  /** Whether known databases get the images of that release too. By default, they never get an older one. */
  OlderDatabases: z.optional(FLAG),
  /**
   * Whether the volumes return to their restore points too. `RollbackTo: 0` then means the release before the last
   * deployment.
   */
  Data: z.optional(FLAG),
  /** With `Data`: the volumes and host directories that stay as they are. */
  Keep: z.optional(TEXTS),
  /** Whether the stack's variables return to their values in that release. By default, they keep the current ones. */
  OldVariables: z.optional(FLAG),
})
export type RollbackRequest = Infer<typeof RollbackRequest>

const SETTINGS_FIELDS = {
  Services: true,
  Networks: true,
  Secrets: true,
  Configs: true,
  ResolveImage: true,
  RegistryAuth: true,
  DataChecks: true,
  NewHostDirectories: true,
} as const

/** Makes a new release from what runs, with the stack's current variables. */
export const ApplyRequest = z.object({
  ...ReleaseOptions.shape,
  ...z.partial(z.pick(ReleaseRequest, SETTINGS_FIELDS)).shape,
  ApplyVariables: z.literal(true),
  /**
   * Needed if `GET /stacks/{name}/pending/variables` has `Settings`. `Services` then has only those that these change.
   */
  SettingsDigest: z.optional(TEXT),
})
export type ApplyRequest = Infer<typeof ApplyRequest>

export const MissingFiles = z.object({
  /** The digests of the objects that the next pack must have. Empty when the tree is complete. */
  Missing: TEXTS,
})
export type MissingFiles = Infer<typeof MissingFiles>

export const ReleaseFieldChange = z.object({
  /** The key of the Compose file if it has a common one, and otherwise the field of the API. */
  Field: TEXT,
  /** Missing if the field is added. The values of variables are never shown. */
  Before: z.optional(TEXT),
  /** Missing if the field is removed. */
  After: z.optional(TEXT),
})
export type ReleaseFieldChange = Infer<typeof ReleaseFieldChange>

export const ReleaseChange = z.object({
  Action: z.enum(['create', 'update', 'remove', 'run']),
  Kind: z.enum(['service', 'job', 'network', 'secret', 'config', 'volume', 'restore point', 'variable', 'image']),
  Name: TEXT,
  /** What it means for the running stack, such as `replaces its tasks`. */
  Effect: z.optional(TEXT),
  Fields: z.optional(z.array(ReleaseFieldChange)),
})
export type ReleaseChange = Infer<typeof ReleaseChange>

/** What a release would do. A release that would be refused has no plan: the route responds with the refusal. */
export const ReleasePlan = z.object({
  Digest: TEXT,
  /** Empty if nothing would change. */
  Changes: z.array(ReleaseChange),
  /** Sentences for the user, such as that a service is no longer in the file. */
  Warnings: TEXTS,
  Questions: z.array(ReleaseQuestion),
  /**
   * Accepts exactly these `Questions`, until a release of the stack completes. Empty if the request needs no further
   * consent.
   */
  Token: z.optional(TEXT),
  /** For a rollback, the release to which it returns. */
  RollbackTo: z.optional(INTEGER),
  /** With `Run`: whether the command needs this release. Otherwise, send the request as the run's `Project`. */
  NeedsRelease: z.optional(FLAG),
  /** Set if nothing happens but the start of these services. The stack may then get no new release. */
  OnlyStarts: z.optional(TEXTS),
  /** The finished services that run again only with `repeat=NAME` in `Confirmed`. They were deployed to run once. */
  Unrepeated: z.optional(TEXTS),
  /** The host directories that the release creates, with their owners. */
  NewHostDirectories: z.optional(z.array(z.object({ NodeID: TEXT, Path: TEXT, UID: z.int(), GID: z.int() }))),
})
export type ReleasePlan = Infer<typeof ReleasePlan>

/** `running` and `reverting` are the states of a release in progress. `reverting` may have nothing to roll back. */
export const ReleaseState = z.enum(['running', 'reverting', 'complete', 'failed', 'cancelled'])
export type ReleaseState = Infer<typeof ReleaseState>

export const ReleaseStep = z.object({
  /**
   * `command` prepares the command of `Run`. `point` makes restore points. A return to them consists of `stage`,
   * `stop`, `exchange` and `start`.
   */
  Kind: z.enum([
    'build',
    'distribute',
    'copy',
    'job',
    'command',
    'update',
    'remove',
    'watch',
    'revert',
    'point',
    'stage',
    'stop',
    'exchange',
    'start',
  ]),
  /** The service; empty for a step of the whole stack. */
  Name: TEXT,
  State: z.enum(['pending', 'running', 'done', 'failed', 'skipped']),
  /** How far it is, or what it waits for: `2 of 3 tasks run`. */
  Progress: z.optional(TEXT),
  /** While the release is in progress: a task of the step that has crashed, and how. */
  Crash: z.optional(
    z.object({
      TaskID: TEXT,
      Error: TEXT,
      /** With `watch`, once they have been read: the last lines of its log, without passwords. */
      Lines: z.optional(z.array(TEXT)),
    }),
  ),
})
export type ReleaseStep = Infer<typeof ReleaseStep>

export const ReleasePort = z.object({
  Service: TEXT,
  /** `host:port`. A port in ingress mode is open on the other nodes too. */
  Address: TEXT,
})
export type ReleasePort = Infer<typeof ReleasePort>

export const Release = z.object({
  Stack: TEXT,
  /** Counts from 1 for each stack. */
  Number: INTEGER,
  /** `services` stands for changes of single services, as the stock `docker stack deploy` makes them. */
  Origin: z.enum(['deploy', 'rollback', 'services', 'variables', 'build', 'run']),
  /** For a partial release: the services that it was asked to deploy or build. */
  Selected: z.optional(TEXTS),
  /** For a rollback, the release whose content it has. */
  RollbackTo: z.optional(INTEGER),
  /** Empty for the local socket. */
  User: TEXT,
  Commit: z.optional(TEXT),
  CommitSubject: z.optional(TEXT),
  /** As git has it. Nobody has verified it. */
  CommitAuthor: z.optional(TEXT),
  CreatedAt: TIME,
  EndedAt: z.optional(TIME),
  State: ReleaseState,
  /** True if it has failed, but has verified the new versions of some services and left them running. */
  HasLiveChanges: z.optional(FLAG),
  /** If it has failed or was cancelled, and no later release is complete: the services that still have its specs. */
  RunningServices: z.optional(TEXTS),
  /** The work that must end before the release can be replaced, such as `the migration shop_migrate`. */
  Uninterruptible: z.optional(TEXT),
  /** Why it has failed, in one sentence. */
  Error: z.optional(TEXT),
  /** The same for programs. */
  Cause: z.optional(Cause),
  /** The task that made it fail. Its log has the details. */
  FailedTask: z.optional(TEXT),
  /** The end of that log. It is kept here, because a rollback may remove the task. */
  LastLines: z.optional(TEXTS),
  /** Its images that neither a reachable node nor a backup has. A rollback to it would fail. */
  LostImages: z.optional(TEXTS),
  /** Where visitors reach the stack, at most 10. Only for its newest complete release, and not for viewers. */
  URLs: z.optional(TEXTS),
  /** Its published TCP ports, under the same conditions. */
  Ports: z.optional(z.array(ReleasePort)),
  /** Sentences about the result: a database that stays, migrations that have run, a pause of the site. */
  Notes: TEXTS,
  Changes: z.array(ReleaseChange),
  /** In their order. A rollback adds steps. */
  Steps: z.array(ReleaseStep),
})
export type Release = Infer<typeof Release>

export const NewestRelease = z.pick(Release, { Stack: true, Number: true, Origin: true, State: true })
export type NewestRelease = Infer<typeof NewestRelease>

/** Only for users who may read the stack's variables, because files and specs can contain passwords. */
export const ReleaseContent = z.object({
  Sources: z.array(ReleaseSource),
  /** Service specs as the Engine API shows them, with the digests of their images. */
  Specs: z.array(JSON_OBJECT),
  /** By service: the uploaded files from which its images were made. */
  Inputs: z.record(TEXT, z.pick(ReleaseService, { Build: true, Shipped: true })),
  /** By service: whether its builds need their whole contexts. One whose build has not ended is missing. */
  NeedsWholeContext: z.optional(z.record(TEXT, FLAG)),
  VariableUsage: z.optional(VariableUsage),
  /** Only for the release that runs. */
  KeptEnvFiles: z.optional(KeptEnvFiles),
  /** Only for the release that runs. */
  RunningValues: z.optional(RunningValues),
  /** Only if the release came from a client's directory. */
  Project: z.optional(ProjectTraits),
})
export type ReleaseContent = Infer<typeof ReleaseContent>
export type ReleaseInputs = ReleaseContent['Inputs']

/** Has one of `Services` with the rest of the stack, `RollbackTo` and `ApplyVariables`. */
export const SentRelease = z.partial(
  z.object({ ...ApplyRequest.shape, ...ReleaseRequest.shape, ...RollbackRequest.shape }),
)
export type SentRelease = Infer<typeof SentRelease>

export const RELEASE_ROUTES = {
  /** Lists the newest release of each stack that has releases. */
  'GET /stacks': { role: 'viewer', reply: z.array(NewestRelease) },
  /** Returns the specs with which a stack runs. */
  'GET /stacks/{name}': { role: 'deployer', reply: StackSpecs },
  /** Says what a release would do, and changes nothing. */
  'POST /stacks/{name}/plan': { role: 'deployer', body: SentRelease, reply: ReleasePlan },
  /** Starts a release or a rollback. */
  'POST /stacks/{name}/releases': { role: 'deployer', body: SentRelease, status: 201, reply: Release },
  /** Lists the releases of a stack, newest first. */
  'GET /stacks/{name}/releases': { role: 'viewer', reply: z.array(Release) },
  /** Returns a release with its progress. */
  'GET /stacks/{name}/releases/{number}': {
    role: 'viewer',
    params: RELEASE_PARAMS,
    query: z.object({
      /** The client waits for the release's end. While its user repeats this every second, nothing replaces it. */
      watch: z.optional(FLAG),
    }),
    reply: Release,
  },
  /** Returns the files and specs of a release. */
  'GET /stacks/{name}/releases/{number}/content': { role: 'deployer', params: RELEASE_PARAMS, reply: ReleaseContent },
  /** Returns the output of a release's builds so far. It shows Dockerfiles, which can contain passwords. */
  'GET /stacks/{name}/releases/{number}/log': {
    role: 'deployer',
    params: RELEASE_PARAMS,
    query: z.object({
      /** The number of bytes to leave out. */
      offset: z._default(INTEGER.check(z.minimum(0)), 0),
    }),
    download: 'text/plain; charset=utf-8',
  },
  /** Cancels a release that is in progress. */
  'POST /stacks/{name}/releases/{number}/cancel': { role: 'deployer', params: RELEASE_PARAMS, reply: Release },
  /**
   * Ends the user's own release without a rollback, so that another command can follow. It is refused if a client
   * watches the release, which takes three seconds to find out. It does nothing while that has `Uninterruptible`.
   */
  'POST /stacks/{name}/releases/{number}/replace': { role: 'deployer', params: RELEASE_PARAMS, reply: Release },
  /** Takes one pack of a project's files. Repeat it until nothing is missing. */
  'POST /stacks/{name}/files/{tree}': {
    role: 'deployer',
    long: true,
    params: z.object({ tree: TREE }),
    upload: 'application/octet-stream',
    reply: MissingFiles,
  },
} satisfies RouteTable
