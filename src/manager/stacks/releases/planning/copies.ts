/** Plans `--data-from`, which fills volumes from another stack. src/manager/backup/copies.ts has the rules. */
import {
  StepKind,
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
} from '../../../../shared/access/index.ts'
import { nameOf } from '../../../../shared/service-spec/lookups.ts'
import { invalidArgument } from '../../../../shared/base/errors.ts'
import { findSharedWrites, listUncopied, planCopies } from '../../../backup/index.ts'
import type { ReleaseChange } from '../../../../shared/api-types/releases.ts'
import type { VolumeCopyPlan } from '../../../backup/copies.ts'
import { findPreviewSource } from '../../../facts/previews.ts'
import type { ReadView } from '../../../store/index.ts'
import { runsDatabase } from '../../../volumes/index.ts'
import { servicesUsing } from '../../../volumes/mounts.ts'
import type { Draft } from './draft.ts'
import { newStep, isChange } from '../model/records.ts'
import { actorOf, type Writer } from '../model/writes.ts'

/**
 * Plans and authorises the copies. The user must be allowed to deploy both stacks and mount each volume, so copying
 * reveals no data that the user could not already read.
 * @throws permission-denied `not-granted`
 */
export function findCopies(writer: Writer, from: string, services: readonly ReleaseService[]) {
  const actor = actorOf(writer).user
  // A preview needs no permission for the source stack that an admin has configured.
  const isChosen = findPreviewSource(writer.view, writer.stack)?.previews?.dataFrom === from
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
  if (replaced.length > 0)
    draft.report({
      kind: 'replace-data',
      stack: request.to,
      source: dataFrom,
      volumes: replaced.map(({ name }) => name),
      volumeIds: replaced.map(({ id }) => id),
    })
  for (const name of listUncopied(request, plans))
    draft.report({ kind: 'uncopied-volume', volume: name, source: dataFrom })
  const shared = findSharedWrites(draft.writer.view, request)
  if (shared.length > 0) draft.report({ kind: 'shared-data', stack: request.to, source: dataFrom, places: shared })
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
