/** Decides what a volume gets from its directory of the project: its seed. See docs/design/volumes.md#seeds. */
import type { BuildOptions } from '../api-types/releases.ts'
import { MAX_SEED_FILES, UNTRACKED_CHOICES, type UntrackedChoice } from '../api-types/seeds.ts'
import { formatNames } from '../api-types/stack-variables.ts'
import { hasClass } from '../base/errors.ts'
import { parseDockerfile, predictPaths } from '../dockerfile/index.ts'
import { quoteWord } from '../syntax/shell.ts'
import { contextOf, type Upload } from './build-contexts.ts'
import { findImage } from './builds.ts'
import type { Conversion, UntrackedFiles } from './conversion.ts'
import { chooseFiles, holdsDatabase, walkFiles, type SeedPaths, type DirectorySource } from './directory-files.ts'
import type { DirectoryFile, SeedChoice } from './directory-files.ts'
import { describeDirectory } from './directory-manifest.ts'
import type { DirectoryVolume, DirectoryVolumes } from './directory-volumes.ts'
import { isRemote, resolveFilePath } from './files.ts'
import { listSecretFiles, listUntrackedEnvFiles } from './private-files.ts'
import { isEmpty, isInHome, overlap, useVolume, type ProjectMount } from './project-mounts.ts'
import type { RunningService } from './running.ts'
import type { VolumeSeed } from './schema.ts'
import { given } from './values.ts'

export interface DirectorySeed {
  /** `VolumeOptions.Seed`, without the images that the uploads become. */
  readonly options: VolumeSeed | undefined
  readonly uploads: readonly Upload[]
}

const UNTRACKED_EFFECTS: Readonly<Record<UntrackedChoice, string>> = {
  ship: 'send them with every release',
  copy: 'copy them once, and send no later edits',
  skip: 'do not send them; production keeps any that it has',
}

const SOURCE_FILE = /\.([cm]?[jt]sx?|vue|svelte|py|rb|php|go|rs|java|kt|scala|cs|exs?|dart|swift|c|cpp)$/
const MAX_EXAMPLES = 3
const MAX_UNSENT_NAMES = 10
const NO_FILES: SeedPaths = { shipped: [], copied: [] }

interface Subject {
  readonly conversion: Conversion
  readonly volume: DirectoryVolume
  readonly mounts: readonly ProjectMount[]
  /** The mount to which messages refer. */
  readonly first: ProjectMount
  readonly source: DirectorySource
  /** No complete release has used the volume yet. */
  readonly isNew: boolean
}

/** Records its refusals and warnings in the conversion. Call it once for each volume. */
export function planSeed(
  conversion: Conversion,
  volumes: DirectoryVolumes,
  volume: DirectoryVolume,
  fallback: ProjectMount,
): DirectorySeed {
  const mounts = volumes.mountsOf(volume)
  const first = mounts.find(({ name, isReadOnly }) => name === volume.name && !isReadOnly) ?? fallback
  const isOfDatabase = mounts.some((mount) => mount.name === volume.name && holdsDatabase(conversion, mount))
  const without = volumes.listInner(volume).map(({ path }) => path)
  const source = { path: volume.path, isOfDatabase, mounted: mounts.map(({ path }) => path), without }
  const isNew = !conversion.filledVolumes.includes(volume.volume)
  const subject = { conversion, volume, mounts, first, source, isNew }
  const exists = volumes.exists(volume)
  const { inspect } = conversion.file.directory
  if (inspect === undefined && !isInHome(volume))
    return { options: findSeeds([...conversion.running.values()], volume)[0], uploads: [] }
  if (!exists && (isInHome(volume) || isEmpty(inspect?.(volume.path))))
    conversion.check(first.place, 'no-files', volume.path)

  if (isInHome(volume)) {
    if (!exists) conversion.notePath(describeNewVolumes(NO_FILES), volume.name)
    return { options: { Directory: volume.name }, uploads: [] }
  }
  const seeds = findSeeds([...conversion.running.values(), ...conversion.earlier], volume)
  const [stored] = seeds.flatMap(({ Untracked }) => UNTRACKED_CHOICES.filter((each) => each === Untracked))
  const hasSeed = exists && seeds.some(({ Image }) => Boolean(Image))
  const choice = chooseUntracked(subject, exists, stored)
  return {
    options: given({ Directory: volume.name, Untracked: choice }),
    uploads: planUploads(subject, exists, { choice, isNew, hasSeed }),
  }
}

function planUploads(subject: Subject, exists: boolean, chosen: SeedChoice): readonly Upload[] {
  const { conversion, volume, first, source } = subject
  const files = chooseFiles(conversion, source, chosen)
  const refusal = findFilesProblem(subject, files, exists)
  if (refusal !== undefined) conversion.refuse(first.place, refusal)
  else if (!exists) conversion.notePath(describeNewVolumes(files), volume.name)

  const { manifest, unsent } = describeDirectory(conversion, source, files.shipped)
  const copied = new Set(files.copied)
  warnOfUnsent(
    subject,
    unsent.filter(({ path, isPlaceholder }) => !isPlaceholder && !copied.has(path)),
  )
  const toUpload = (kind: 'seed' | 'copy', only: readonly string[]): Upload => ({
    id: `${kind} ${volume.path}`,
    path: volume.path,
    kind,
    ignore: '',
    only,
    // A secret may name its file through a link, which `walkFiles` does not follow.
    without: listSecretFiles(conversion.file),
  })
  // Without files, the manifest still tells the node which of the earlier ones the project ignores now.
  const sendsSeed = files.shipped.length > 0 || chosen.hasSeed
  return [
    ...(sendsSeed ? [{ ...toUpload('seed', files.shipped), manifest }] : []),
    ...(files.copied.length > 0 ? [toUpload('copy', files.copied)] : []),
  ]
}

function warnOfUnsent({ conversion, volume, first }: Subject, unsent: readonly DirectoryFile[]): void {
  const databases = unsent.filter(({ isOfDatabase }) => isOfDatabase)
  const others = unsent.filter(({ isOfDatabase, path }) => !isOfDatabase && path !== '')
  const directory = volume.name
  if (databases.length > 0 && conversion.isNew(first.place, true))
    conversion.report({ kind: 'unsent-databases', directory, files: formatExamples(databases) }, first.place)
  if (others.length > 0)
    conversion.report({ kind: 'unsent-files', directory, files: formatExamples(others) }, first.place)
}

function formatExamples(files: readonly DirectoryFile[]): string {
  const names = files.slice(0, MAX_UNSENT_NAMES).map(({ path }) => path || '.')
  return names.join(', ') + (files.length > names.length ? ' and more' : '')
}

function findSeeds(services: readonly RunningService[], { volume }: DirectoryVolume): readonly VolumeSeed[] {
  const mounts = services.flatMap((service) => service.mounts).filter(({ Source }) => Source === volume)
  return mounts.flatMap(({ VolumeOptions }) => VolumeOptions?.Seed ?? []).filter((seed) => 'Directory' in seed)
}

/** Returns undefined if the question has never come up. */
function chooseUntracked(
  subject: Subject,
  exists: boolean,
  stored: UntrackedChoice | undefined,
): UntrackedChoice | undefined {
  const { conversion, volume, first, source, isNew } = subject
  const { untracked } = conversion
  const flag = untracked.findNamed(volume.path) ?? (stored && untracked.otherwise)
  if (flag !== undefined) return checkChoice(subject, flag, stored)
  // In a delegated stack, another user may have stored the choice, so it must not send files.
  const isDelegated = conversion.file.storedValues !== undefined
  const sendsFiles = stored === 'ship' || (stored === 'copy' && isNew)
  if (stored !== undefined && !(isDelegated && sendsFiles)) return stored

  const isLocal = (file: { isTracked: boolean; isPlaceholder: boolean }) => !file.isTracked && !file.isPlaceholder
  const examples = [...walkFiles(conversion, source).filter(isLocal).take(MAX_EXAMPLES)]
  if (examples.length === 0) return undefined
  if (untracked.otherwise !== undefined) return checkChoice(subject, untracked.otherwise, stored)
  const isData = examples.some(({ isOfDatabase }) => isOfDatabase)
  const names = examples.map(({ path }) => path).join(', ')
  const text =
    names === ''
      ? `${volume.name} is a directory that you cannot read`
      : `${volume.name} has ${isData ? 'a database, or other ' : ''}files that are not in git, such as ${names}`
  const envFiles = listUntrackedEnvFiles(conversion, volume.path).map((path) => path.slice(volume.path.length + 1))
  const choices = UNTRACKED_CHOICES.filter((each) =>
    each === 'copy' ? isNew : each === 'skip' || !source.isOfDatabase,
  )
  const question = {
    name: volume.name,
    path: volume.path,
    text: envFiles.length === 0 ? text : `${text}. A web server would publish its env files: ${formatNames(envFiles)}`,
    choices: choices.map((choice) => ({ choice, effect: UNTRACKED_EFFECTS[choice] })),
  }
  const answer = untracked.ask(question)
  if (answer !== undefined) return checkChoice(subject, answer, stored)
  conversion.refuse(first.place, findSourceCode(subject, exists, undefined) ?? formatQuestion(question, stored))
  return 'skip'
}

/** Returns the question with the flags that answer it. @param stored the choice that a delegated stack has ignored */
export function formatQuestion({ name, text, choices }: UntrackedFiles, stored: UntrackedChoice | undefined): string {
  const options = choices.map(({ choice, effect }) => `--untracked ${quoteWord(name)}=${choice} (${effect})`)
  const whyAgain = stored === undefined ? '' : `. The stack is delegated, so it does not remember "${stored}"`
  return `${text}; add ${options.join(', or ')}${whyAgain}`
}

/** Returns the user's choice, and refuses it if it cannot have its effect. */
function checkChoice(subject: Subject, choice: UntrackedChoice, stored: UntrackedChoice | undefined): UntrackedChoice {
  const { conversion, volume, first, source, isNew } = subject
  if (isNew) return choice
  // A script may repeat the flag of its first deployment.
  const report = choice === stored ? conversion.warn : conversion.refuse
  const flag = `--untracked ${quoteWord(volume.name)}`
  if (choice === 'copy') {
    const advice = `${flag}=ship sends its files, and ${flag}=skip leaves them out`
    report(first.place, `${volume.name} is not copied, because the volume ${volume.volume} is in use; ${advice}`)
  }
  if (choice === 'ship' && source.isOfDatabase)
    report(first.place, `${volume.name} is not shipped, because a release never replaces a database; add ${flag}=skip`)
  return choice
}

function findFilesProblem(subject: Subject, { shipped, copied }: SeedPaths, exists: boolean): string | undefined {
  if (Math.max(shipped.length, copied.length) <= MAX_SEED_FILES) return findSourceCode(subject, exists, shipped)
  return `${subject.volume.name} has more than ${MAX_SEED_FILES} files; mount a smaller part, or ${useVolume(subject.first)}`
}

/**
 * Such a mount is for development. In production, it would hide what the build has made of the code.
 *
 * @param paths undefined to search all files of the directory
 */
function findSourceCode(subject: Subject, exists: boolean, paths: readonly string[] | undefined): string | undefined {
  const { conversion, volume, mounts, source } = subject
  const built = exists ? [] : mounts.filter((mount) => hidesBuild(conversion, mount))
  if (built.length === 0) return undefined
  const all =
    paths ??
    walkFiles(conversion, source)
      .take(MAX_SEED_FILES)
      .map(({ path }) => path)
  for (const path of all) {
    const mount = SOURCE_FILE.test(path) && built.find((each) => overlap(each.path, `${volume.path}/${path}`))
    if (mount)
      return `${mount.source} has source code, such as ${path}, which would hide the build of ${mount.service}; move this line to compose.override.yaml, or add :ro if the image lacks these files`
  }
  return undefined
}

/** Returns whether the service is built from the mounted directory, and its Dockerfile copies files to the target. */
function hidesBuild(conversion: Conversion, { service, path, target, isReadOnly }: ProjectMount): boolean {
  const written = conversion.services.get(service) ?? {}
  const context = contextOf(written)
  if (!written.build || isReadOnly || isRemote(context)) return false
  if (!overlap(path, resolveFilePath(conversion.file.directory, context))) return false
  const { build } = findImage(conversion, service, written)
  const builds = build ? [build, ...(build.Bases ?? [])] : []
  return builds.flatMap(listDestinations).some((destination) => overlap(destination, target))
}

/** A Dockerfile with a mistake has none, and its build reports that. */
function listDestinations({ Dockerfile, Target = '', Args = {} }: BuildOptions): readonly string[] {
  try {
    return predictPaths(parseDockerfile(Dockerfile), { target: Target, args: Args }).destinations
  } catch (error) {
    if (hasClass(error, 'invalid-argument')) return []
    throw error
  }
}

function describeNewVolumes({ shipped, copied }: SeedPaths): string {
  const start = 'these directories become volumes'
  if (copied.length > 0) return `${start}, which start with a copy of their files`
  if (shipped.length === 0) return `${start}, which start without data`
  return `${start}, into which releases write their files. Updates then pause their services, but :ro avoids that`
}
