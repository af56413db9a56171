/** Reads the releases that have prepared a command of `essaim compose run`. See docs/design/runs.md. Pure. */
import { ReleaseOrigin, ReleaseState, type TaskSpec } from '../../../../../proto/gen/objects.ts'
import type { Release, ReleaseContent, ReleaseService, ServiceSpec } from '../../../../../proto/gen/objects.ts'
import { nameOf, imagesIn } from '../../../../shared/service-spec/lookups.ts'
import { containerOf } from '../../../facts/service-state.ts'
import { listServices } from '../../../facts/stack-index.ts'
import type { ReadView } from '../../../store/index.ts'
import { isSameTask } from '../../../task-rules/same-spec.ts'
import { contentOf, findService, hasChanged, isPreparatory, isVerified, isWrite, listReleases } from './records.ts'
import { seedsOf } from './specs.ts'

export const findCommand = ({ services }: Pick<ReleaseContent, 'services'>): ReleaseService | undefined =>
  services.find(({ isCommand }) => isCommand)

/** Removes what only the service's own tasks may claim: their DNS names, addresses, CPU and memory. */
export function withoutClaims(task: TaskSpec): TaskSpec {
  const reservations = task.resources?.reservations
  return {
    ...task,
    networks: task.networks.map((config) => ({ ...config, aliases: [], addresses: [] })),
    // Users need a console most when the node with the data is full.
    resources: task.resources && {
      ...task.resources,
      reservations: reservations && { ...reservations, nanoCpus: 0, memoryBytes: 0 },
    },
  }
}

const toDigest = (image: string): string => image.replace(/.*@/, '')

/** Returns an identifier for each image and config of a spec. The project's files are images too. */
function listCode(spec: ServiceSpec | undefined): ReadonlySet<string> {
  const configs = containerOf(spec)?.configs ?? []
  return new Set([...imagesIn(spec?.task).map(toDigest), ...configs.map(({ objectName }) => objectName)])
}

/** Returns the part of `listCode` that a task writes into its volumes when it starts. */
function listSeeds(spec: ServiceSpec | undefined): ReadonlySet<string> {
  return new Set([...seedsOf(spec).values()].map(({ image }) => toDigest(image)))
}

/** Returns the releases that are newer than the newest one that matches. @param releases the newest first */
export function listSince(releases: readonly Release[], matches: (release: Release) => boolean): readonly Release[] {
  const index = releases.findIndex(matches)
  return index === -1 ? releases : releases.slice(0, index)
}

const isComplete = ({ state }: Release): boolean => state === ReleaseState.COMPLETE
const isRollback = ({ origin }: Release): boolean => origin === ReleaseOrigin.ROLLBACK

/** Returns the specs of a service's commands in these releases. */
export function listCommandSpecs(
  view: ReadView,
  releases: readonly Release[],
  service: string,
): readonly ServiceSpec[] {
  const commands = releases.filter(isComplete).flatMap((release) => findCommand(contentOf(view, release)) ?? [])
  return commands.filter(({ preStartOf }) => preStartOf === service).flatMap(({ spec }) => spec ?? [])
}

/** Returns whether commands have left another version of the project's files in one of the spec's volumes. */
export function hasDisplacedSeeds(view: ReadView, stack: string, spec: ServiceSpec | undefined): boolean {
  return [...seedsOf(spec)].some(([volume, { image }]) => {
    const releases = listSince(listReleases(view, stack), (release) => hasWrittenSeed(view, release, volume))
    const commands = releases.filter(isComplete).flatMap((release) => findCommand(contentOf(view, release)) ?? [])
    const [written] = commands.flatMap((command) => seedsOf(command.spec).get(volume) ?? [])
    return written !== undefined && written.image !== image
  })
}

/** Returns whether a release has started a new task of a service, which has written its files into the volume. */
function hasWrittenSeed(view: ReadView, release: Release, volume: string): boolean {
  const users = listWrittenServices(view, release).filter(({ spec }) => seedsOf(spec).has(volume))
  return isVerified(release) && users.some(({ spec, before }) => !isSameTask(spec?.task, before?.task))
}

/** Returns whether a command has an image or files that have not run on the stack's present data. */
export function bringsNewCode(view: ReadView, stack: string, { name, spec, preStartOf }: ReleaseService): boolean {
  if (hasDisplacedSeeds(view, stack, spec)) return true
  const releases = listReleases(view, stack)
  const service = findService(view, stack, preStartOf)
  const sinceLastChange = listSince(releases, (release) => !isPreparatory(release))
  const [lastCommand] = listCommandSpecs(view, sinceLastChange, preStartOf)
  // A service behind a profile often has the image or the files of another one. A draft also has the command itself.
  const deployed = service ? [service] : listServices(view, stack).filter((each) => nameOf(each) !== name)
  const known = [lastCommand, ...deployed.map((each) => each.spec)].map(listCode)

  // Deployments never include such a service, so its code stays known. But they may have replaced its seeds.
  if (service === undefined) {
    const [earlier] = listCommandSpecs(view, listSince(releases, isRollback), preStartOf)
    known.push(listCode(earlier).difference(listSeeds(earlier)))
  }
  return [...listCode(spec)].some((item) => known.every((code) => !code.has(item)))
}

/**
 * Returns the oldest release whose command has run code that `deployment` then gave to a service. Such a command is
 * the migration of that deployment, so a rollback with data must undo both.
 */
export function findMigratingCommand(view: ReadView, deployment: Release): Release | undefined {
  const earlier = listReleases(view, deployment.stack).filter(({ number }) => number < deployment.number)
  const found = listWrittenServices(view, deployment).flatMap((entry) => {
    const { name, spec } = entry
    const { before } = findFirstAttempt(view, earlier, name) ?? entry
    const newCode = listCode(spec).difference(listCode(before))
    const sinceLastWrite = listSince(earlier, (each) => isRollback(each) || (isComplete(each) && writes(each, name)))
    return [...newCode].flatMap((item) => {
      // A command belongs only to the first deployment of its code. The next service may follow weeks later.
      const candidates = listSince(sinceLastWrite, (release) => hasDeployedCode(view, release, item))
      return candidates.filter((release) => {
        const command = findCommand(contentOf(view, release))
        if (command === undefined || !isComplete(release) || !writes(release, command.name)) return false
        // A new service says nothing about the commands of others, which may only share a common image with it.
        if (before === undefined && command.preStartOf !== name) return false
        return listCode(command.spec).has(item)
      })
    })
  })
  return earlier.findLast((release) => found.includes(release))
}

/**
 * Returns a service's entry in the oldest release that has left it unverified. The next deployment finds the new code
 * in place, but is still the one that completes its arrival.
 * @param earlier the releases before that deployment, the newest first
 */
function findFirstAttempt(view: ReadView, earlier: readonly Release[], name: string): ReleaseService | undefined {
  const attempt = listSince(earlier, isVerified).findLast(
    (release) =>
      release.skipsRollback === true &&
      !isPreparatory(release) &&
      release.steps.some((step) => step.name === name && hasChanged(step)),
  )
  return attempt && contentOf(view, attempt).services.find((entry) => entry.name === name)
}

const writes = ({ steps }: Release, name: string): boolean => steps.some((step) => step.name === name && isWrite(step))

function listWrittenServices(view: ReadView, release: Release): readonly ReleaseService[] {
  return contentOf(view, release).services.filter(({ name, preStartOf }) => preStartOf === '' && writes(release, name))
}

/** @param item from `listCode` */
function hasDeployedCode(view: ReadView, release: Release, item: string): boolean {
  return isVerified(release) && listWrittenServices(view, release).some(({ spec }) => listCode(spec).has(item))
}
