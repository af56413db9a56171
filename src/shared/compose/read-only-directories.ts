/** Decides which files stay out of a read-only directory, which is otherwise an exact copy of the checkout. */
import type { UntrackedChoice } from '../api-types/seeds.ts'
import { formatNames } from '../api-types/stack-variables.ts'
import type { Upload } from './build-contexts.ts'
import type { Conversion, UntrackedFiles } from './conversion.ts'
import { formatQuestion } from './directory-seeds.ts'
import { ENV_CHOICES_LABEL } from './env-file-names.ts'
import { relative } from './files.ts'
import { listSecretFiles, listUntrackedEnvFiles } from './private-files.ts'
import { cleanTarget, isBelow, type ProjectMount } from './project-mounts.ts'
import { listContainers } from './schema.ts'

const CHOICES = ['skip', 'ship'] as const
const EFFECTS = { skip: 'leave them out', ship: 'send them with every release' }

export interface ReadOnlyDirectory {
  readonly omissions: Pick<Upload, 'without' | 'emptied'>
  /** Its entries in `ENV_CHOICES_LABEL`. There is none if the question has never come up. */
  readonly envChoices: readonly string[]
}

/**
 * Records its refusals and notes in the conversion. Call it once for each directory.
 *
 * @param mounts all mounts of the directory
 */
export function planReadOnlyDirectory(
  conversion: Conversion,
  mount: ProjectMount,
  mounts: readonly ProjectMount[],
): ReadOnlyDirectory {
  const secrets = listSecretFiles(conversion.file).filter((path) => isBelow(path, mount.path))
  const envFiles = listUntrackedEnvFiles(conversion, mount.path).filter((path) => !secrets.includes(path))
  const choice = choose(conversion, mount, envFiles)
  const omitted = choice === 'ship' ? secrets : [...secrets, ...envFiles]
  const mountPoints = mounts.flatMap((each) => listMountPoints(conversion, each))
  const { emptied, without } = Object.groupBy(omitted, (path) => (mountPoints.includes(path) ? 'emptied' : 'without'))
  return {
    omissions: { ...(without && { without }), ...(emptied && { emptied }) },
    envChoices: choice === undefined ? [] : [`${mount.name}=${choice}`],
  }
}

function choose(conversion: Conversion, mount: ProjectMount, envFiles: readonly string[]): UntrackedChoice | undefined {
  const { untracked, refuse, file } = conversion
  const named = untracked.findNamed(mount.path)
  if (named === 'copy') refuse(mount.place, `${mount.name} is read-only, so it is never copied; choose ship or skip`)
  if (named !== undefined) return named
  const stored = findStoredChoice(conversion, mount)
  if (envFiles.length === 0) return stored
  // A script's `--untracked ship` may be meant for other directories, so only `skip` counts without a name.
  if (untracked.otherwise === 'skip') return 'skip'
  // In a delegated stack, another user may have stored the choice, so it must not send files.
  const isDelegated = file.storedValues !== undefined
  if (stored === 'skip' || (stored === 'ship' && !isDelegated)) return stored

  const names = formatNames(envFiles.map((path) => relative(mount.path, path).replace(/^\.\//, '')))
  const question: UntrackedFiles = {
    name: mount.name,
    path: mount.path,
    text: `${mount.name} has env files that are not in git, and a web server would publish them: ${names}`,
    choices: CHOICES.map((choice) => ({ choice, effect: EFFECTS[choice] })),
  }
  const answer = untracked.ask(question)
  if (answer === undefined) refuse(mount.place, formatQuestion(question, stored))
  return answer
}

function findStoredChoice({ running, earlier }: Conversion, { name }: ProjectMount): UntrackedChoice | undefined {
  const labels = [...running.values(), ...earlier].flatMap((service) => service.labels[ENV_CHOICES_LABEL] ?? [])
  return labels.flatMap((label) => CHOICES.filter((choice) => `,${label},`.includes(`,${name}=${choice},`)))[0]
}

/** Returns the local paths of the files in a mounted directory over which its service mounts something else. */
function listMountPoints({ services }: Conversion, { service, path, target }: ProjectMount): readonly string[] {
  const containers = listContainers(new Map([[service, services.get(service) ?? {}]]))
  const entries = containers.flatMap(({ volumes = [], secrets = [], configs = [] }) =>
    [volumes, secrets, configs].flat(),
  )
  const targets = entries.map((entry) => cleanTarget(entry.target))
  return targets.filter((each) => isBelow(each, target)).map((each) => path + each.slice(target.length))
}
