/** The step of a release that fills its volumes from another stack. src/manager/backup/copies.ts has the rules. */
import {
  StepKind,
  StepState,
  type ReleaseService,
  type ReleaseStep,
  type Service,
  type Volume,
} from '../../../../proto/gen/objects.ts'
import {
  isStackAccount,
  judgeVolumeSource,
  mayDeploy,
  refusal,
  judgeVolumeLimit,
  nameOf,
} from '../../../shared/access/index.ts'
import { EssaimError, invalidArgument, alreadyExists } from '../../../shared/base/errors.ts'
import { newClusterObjectId } from '../../../shared/base/ids.ts'
import {
  findSharedWrites,
  followCopies,
  listUncopied,
  planCopies,
  startCopies,
  dropCopies,
} from '../../backup/index.ts'
import { requireLevel, STACK_VOLUMES_LEVEL } from '../../../shared/base/feature-level.ts'
import type { ReleaseChange } from '../../../shared/api-types/releases.ts'
import type { VolumeCopyPlan } from '../../backup/copies.ts'
import type { ReadView } from '../../store/index.ts'
import { runsDatabase } from '../../volumes/index.ts'
import { servicesUsing } from '../../volumes/mounts.ts'
import type { Draft } from './draft.ts'
import { hasEnded, newStep, isChange } from './records.ts'
import type { Run } from './run.ts'
import { type StepResult, CONTINUE, failed, WROTE } from './step-result.ts'
import { actorOf, type Writer } from './writes.ts'

/** @throws permission-denied unless the user may deploy both stacks and mount each volume, and so could read the data anyway */
function findCopies(writer: Writer, from: string, services: readonly ReleaseService[]) {
  const actor = actorOf(writer).user
  // An admin has chosen this for the previews of a stack.
  const isChosen = writer.view.byName('gitSource', writer.stack)[0]?.previews?.dataFrom === from
  const user = actor && isChosen && isStackAccount(actor) ? undefined : actor
  if (user && !mayDeploy(user, from)) throw refusal(user, 'DataFrom', `read the data of ${from}`, ['Stacks', from])
  if (from === writer.stack) throw invalidArgument('bad-release', 'DataFrom must name another stack')
  const request = { from, to: writer.stack, specs: services.flatMap(({ spec }) => spec ?? []) }
  const plans = planCopies(writer.view, request)
  const deployer = user && { user, facts: writer.view, images: [] }
  const replaced = plans.flatMap((plan) => plan.replaced ?? [])
  if (deployer)
    for (const volume of [...plans.map(({ source }) => source), ...replaced]) judgeVolumeSource(deployer, volume)
  if (deployer) judgeVolumeLimit(deployer, 'DataFrom', replaced.length)
  if (replaced.length > 0)
    requireLevel(
      writer.view.cluster()?.featureLevel ?? 0,
      STACK_VOLUMES_LEVEL,
      '--data-from can replace existing volumes',
    )
  return { request, plans, replaced }
}

/** Returns the steps with that of the copy, which ends before any service is written. */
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
  return [...earlier, newStep(StepKind.COPY, '', { dataFrom }), ...databases, ...steps.slice(earlier.length), ...others]
}

function toChange({ name: Name, source, replaced }: VolumeCopyPlan): ReleaseChange {
  const Effect = `a copy of ${source.name}`
  if (replaced === undefined) return { Action: 'create', Kind: 'volume', Name, Effect }
  return { Action: 'update', Kind: 'volume', Name, Effect: `${Effect}; its present data is kept as another volume` }
}

/**
 * Returns the steps that wait until the unchanged users of replaced volumes run again. The migrations need the databases,
 * and the other services may need the migrations.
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

/** Ends the copies of a release that has failed. Returns false if it has none. */
export function endCopies(run: Run): boolean {
  const step = run.release.steps.find(
    ({ volumeIds, replacedData }) => volumeIds.length + Object.keys(replacedData).length > 0,
  )
  if (step === undefined) return false
  dropCopies(run.view, step, run.nowMs)
  // Otherwise the step has noted this at its end.
  if (step.state !== StepState.DONE) noteReplacedData(run, step)
  run.changeStep(step, { volumeIds: [], replacedData: {} })
  return true
}

function noteReplacedData(run: Run, { replacedData, dataFrom }: ReleaseStep): void {
  for (const [id, earlierHash] of Object.entries(replacedData)) {
    const volume = run.view.get('volume', id)
    if (volume === undefined || volume.secretHash === earlierHash) continue
    run.note(
      `${volume.name} has the data of ${dataFrom} now; "essaim volume history ${volume.name}" lists its earlier data`,
    )
  }
}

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

/** The cluster may have changed since the plan. */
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

/** @throws already-exists `volume-exists` for a volume that was not in the plan's question */
function requireConsent({ content }: Run, replaced: readonly Volume[]): void {
  const changes = JSON.parse(content.changesJson) as readonly ReleaseChange[]
  const agreed = changes.filter(({ Kind, Action }) => Kind === 'volume' && Action === 'update').map(({ Name }) => Name)
  const other = replaced.find(({ name }) => !agreed.includes(name))
  if (other)
    throw alreadyExists('volume-exists', `the volume ${other.name} was created since the plan, and is not overwritten`)
}
