/** The step of a release that fills its volumes from another stack. src/manager/backup/copies.ts has the rules. */
import { StepKind, StepState, type ReleaseService, type ReleaseStep } from '../../../../proto/gen/objects.ts'
import { isStackAccount, judgeVolumeSource, mayDeploy, refusal } from '../../../shared/access/index.ts'
import { EssaimError, invalidArgument } from '../../../shared/base/errors.ts'
import { newClusterObjectId } from '../../../shared/base/ids.ts'
import { findSharedWrites, followCopies, listUncopied, planCopies, startCopies } from '../../backup/index.ts'
import type { Draft } from './draft.ts'
import { hasEnded, newStep } from './records.ts'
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
  if (deployer) for (const { source } of plans) judgeVolumeSource(deployer, source)
  return { request, plans }
}

/** Returns the steps with one more, which ends before any service is written. */
export function planCopyStep(
  draft: Draft,
  dataFrom: string,
  { services, steps }: { readonly services: readonly ReleaseService[]; readonly steps: readonly ReleaseStep[] },
): readonly ReleaseStep[] {
  const { request, plans } = findCopies(draft.writer, dataFrom, services)
  for (const { name, source } of plans)
    draft.changes.push({ Action: 'create', Kind: 'volume', Name: name, Effect: `a copy of ${source.name}` })
  for (const name of listUncopied(request, plans))
    draft.warnings.push(`volume ${name} gets no copy, because ${dataFrom} has no such volume that the cluster manages`)
  const shared = findSharedWrites(draft.writer.view, request)
  if (shared.length > 0) {
    const Text = `${request.to} would write to ${shared.join(' and ')}, as ${dataFrom} does. That is the real data, not a copy`
    draft.questions.push({ ID: `shared-data:${dataFrom}`, Text })
  }
  const earlier = steps.filter(({ kind }) => kind === StepKind.BUILD || kind === StepKind.DISTRIBUTE)
  return [...earlier, newStep(StepKind.COPY, '', { dataFrom }), ...steps.slice(earlier.length)]
}

export function copy(run: Run, step: ReleaseStep): StepResult {
  if (hasEnded(step)) return CONTINUE
  if (step.state === StepState.PENDING) return start(run, step)
  const { open, error } = followCopies(run.view, step.volumeIds)
  if (error !== '') return failed({ code: 'copy-failed', quote: error })
  if (open.length === 0) run.end(step)
  return CONTINUE
}

/** The cluster may have changed since the plan. */
function start(run: Run, step: ReleaseStep): StepResult {
  const { view, writer, content, nowMs } = run
  try {
    const { plans } = findCopies(writer, step.dataFrom, content.services)
    run.start(step)
    const volumeIds = startCopies(view, plans, { newId: () => newClusterObjectId(writer.random), nowMs })
    run.changeStep(step, { volumeIds })
    return WROTE
  } catch (error) {
    if (!(error instanceof EssaimError)) throw error
    return failed({ code: 'copy-failed', quote: error.message })
  }
}
