/** The step of a release that fills its volumes from another stack. src/manager/backup/copies.ts has the rules. */
import {
  StepKind,
  StepState,
  type ReleaseService,
  type ReleaseStep,
  type Service,
  type Volume,
} from '../../../../../proto/gen/objects.ts'
import {
  actForStack,
  isStackAccount,
  authorizeVolumeSource,
  mayDeploy,
  refusal,
  checkVolumeLimit,
  nameOf,
} from '../../../../shared/access/index.ts'
import { EssaimError, invalidArgument, alreadyExists } from '../../../../shared/base/errors.ts'
import { newClusterObjectId } from '../../../../shared/base/ids.ts'
import {
  findSharedWrites,
  followCopies,
  listUncopied,
  planCopies,
  startCopies,
  dropCopies,
} from '../../../backup/index.ts'
import type { ReleaseChange } from '../../../../shared/api-types/releases.ts'
import type { VolumeCopyPlan } from '../../../backup/copies.ts'
import type { ReadView } from '../../../store/index.ts'
import { runsDatabase } from '../../../volumes/index.ts'
import { servicesUsing } from '../../../volumes/mounts.ts'
import type { Draft } from '../planning/draft.ts'
import { hasEnded, newStep, isChange } from '../model/records.ts'
import type { Run } from '../run.ts'
import { type StepResult, CONTINUE, failed, WROTE } from '../step-result.ts'
import { actorOf, type Writer } from '../model/writes.ts'

/**
 * Plans and authorises the copies. The user must be allowed to deploy both stacks and mount each volume, so copying
 * reveals no data that the user could not already read.
 * @throws permission-denied `not-granted`
 */
function findCopies(writer: Writer, from: string, services: readonly ReleaseService[]) {
  const actor = actorOf(writer).user
  // A preview needs no permission for the source stack that an admin has configured.
  const isChosen = writer.view.byName('gitSource', writer.stack)[0]?.previews?.dataFrom === from
  const user = actor && isChosen && isStackAccount(actor) ? undefined : actor
  if (user && !mayDeploy(user, from)) throw refusal(user, 'DataFrom', `read the data of ${from}`, ['Stacks', from])
  if (from === writer.stack) throw invalidArgument('bad-release', 'DataFrom must name another stack')
  const request = { from, to: writer.stack, specs: services.flatMap(({ spec }) => spec ?? []) }
  const plans = planCopies(writer.view, request)
  const deployer = user && { user, facts: writer.view, images: [] }
  const replaced = plans.flatMap((plan) => plan.replaced ?? [])
  if (deployer) {
    const ofSource = actForStack(deployer, from)
    const ofTarget = actForStack(deployer, writer.stack)
    for (const { source } of plans) authorizeVolumeSource(ofSource, source)
    for (const volume of replaced) authorizeVolumeSource(ofTarget, volume)
    checkVolumeLimit(ofTarget, 'DataFrom', replaced.length)
  }
  return { request, plans, replaced }
}

/**
 * Adds the copy step to the release's steps. The copy finishes before any service is written.
 * @throws permission-denied `not-granted`; invalid-argument `bad-release`; the errors of `planCopies`
 */
export function planCopyStep(
  draft: Draft,
  dataFrom: string,
  { services, steps }: { readonly services: readonly ReleaseService[]; readonly steps: readonly ReleaseStep[] },
): readonly ReleaseStep[] {
  const { request, plans, replaced } = findCopies(draft.writer, dataFrom, services)
  draft.changes.push(...plans.map(toChange))
  if (replaced.length > 0) {
    const names = replaced.map(({ name }) => name).sort()
    const Text = `the data of ${request.to} in ${names.join(', ')} would be replaced by a copy of ${dataFrom}'s`
    draft.questions.push({
      ID: `replace-data:${request.to}`,
      Text,
      facts: [dataFrom, ...replaced.map(({ id }) => id).sort()],
    })
  }
  for (const name of listUncopied(request, plans))
    draft.warnings.push(`volume ${name} gets no copy, because ${dataFrom} has no such volume that the cluster manages`)
  const shared = findSharedWrites(draft.writer.view, request)
  if (shared.length > 0) {
    const Text = `${request.to} would write to ${shared.join(' and ')}, as ${dataFrom} does. That is the real data, not a copy`
    draft.questions.push({ ID: `shared-data:${dataFrom}`, Text })
  }
  const earlier = steps.filter(({ kind }) => kind === StepKind.BUILD || kind === StepKind.DISTRIBUTE)
  const { databases, others } = planRestarts(draft.writer.view, replaced, steps)
  const ordered = [...earlier, newStep(StepKind.COPY, '', { dataFrom }), ...databases, ...steps.slice(earlier.length)]
  // The watch verifies the routes only after all services have started, so a later start would block it.
  const watchAt = ordered.findIndex(({ kind }) => kind === StepKind.WATCH)
  return ordered.toSpliced(watchAt === -1 ? ordered.length : watchAt, 0, ...others)
}

function toChange({ name: Name, source, replaced }: VolumeCopyPlan): ReleaseChange {
  const Effect = `a copy of ${source.name}`
  if (replaced === undefined) return { Action: 'create', Kind: 'volume', Name, Effect }
  return { Action: 'update', Kind: 'volume', Name, Effect: `${Effect}; its present data is kept as another volume` }
}

/**
 * Returns steps that wait for unchanged services to run again after their volumes are replaced. Databases are listed
 * separately: migrations need the databases, and the other services may need the migrations.
 */
function planRestarts(view: ReadView, replaced: readonly Volume[], steps: readonly ReleaseStep[]) {
  const users = [...new Set(replaced.flatMap((volume) => servicesUsing(view, volume)))]
  const unchanged = users.filter((user) => !steps.some((step) => isChange(step) && step.name === nameOf(user)))
  const toStep = (user: Service): ReleaseStep => newStep(StepKind.START, nameOf(user))
  return {
    databases: unchanged.filter((user) => runsDatabase(view, user)).map(toStep),
    others: unchanged.filter((user) => !runsDatabase(view, user)).map(toStep),
  }
}

/** Cleans up the volume copies of a failed release. Returns false if the release has none. */
export function endCopies(run: Run): boolean {
  const step = run.release.steps.find(
    ({ volumeIds, replacedData }) => volumeIds.length + Object.keys(replacedData).length > 0,
  )
  if (step === undefined) return false
  dropCopies(run.view, step, run.nowMs)
  // A completed step has already added these notes.
  if (step.state !== StepState.DONE) noteReplacedData(run, step)
  run.changeStep(step, { volumeIds: [], replacedData: {} })
  return true
}

function noteReplacedData(run: Run, { replacedData, dataFrom }: ReleaseStep): void {
  for (const [id, earlierDataId] of Object.entries(replacedData)) {
    const volume = run.view.get('volume', id)
    if (volume === undefined || volume.dataId === earlierDataId) continue
    run.note(
      `${volume.name} has the data of ${dataFrom} now; "essaim volume history ${volume.name}" lists its earlier data`,
    )
  }
}

/**
 * @throws permission-denied `not-granted` if the user may not read the source
 * @throws invalid-argument `bad-release` if the source is the same stack
 * @throws already-exists `volume-exists` if a target was created after the plan
 */
export function copy(run: Run, step: ReleaseStep): StepResult {
  if (hasEnded(step)) return CONTINUE
  if (step.state === StepState.PENDING) return start(run, step)
  const { open, error } = followCopies(run.view, step)
  if (error !== '') return failed({ code: 'copy-failed', quote: error })
  if (open.length > 0) return CONTINUE
  noteReplacedData(run, step)
  run.end(step)
  return CONTINUE
}

/** Starts the copies. They are planned again, because the cluster may have changed since the release was planned. */
function start(run: Run, step: ReleaseStep): StepResult {
  const { view, writer, content, nowMs } = run
  try {
    const { plans, replaced } = findCopies(writer, step.dataFrom, content.services)
    requireConsent(run, replaced)
    run.start(step)
    const started = startCopies(view, plans, { newId: () => newClusterObjectId(writer.random), nowMs })
    run.changeStep(step, started)
    return WROTE
  } catch (error) {
    if (!(error instanceof EssaimError)) throw error
    return failed({ code: 'copy-failed', quote: error.message })
  }
}

/**
 * Checks that the user agreed to replace each of these volumes.
 * @throws already-exists `volume-exists`
 */
function requireConsent({ content }: Run, replaced: readonly Volume[]): void {
  const changes = JSON.parse(content.changesJson) as readonly ReleaseChange[]
  const agreed = changes.filter(({ Kind, Action }) => Kind === 'volume' && Action === 'update').map(({ Name }) => Name)
  const other = replaced.find(({ name }) => !agreed.includes(name))
  if (other)
    throw alreadyExists('volume-exists', `the volume ${other.name} was created since the plan, and is not overwritten`)
}
