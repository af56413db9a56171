/** Turns what runs into the request of a release with the stack's current variables. */
import { isDeepStrictEqual } from 'node:util'
import { ReleaseOrigin, ReleaseService, ReleaseState } from '../../../../../proto/gen/objects.ts'
import type { ServiceSpec } from '../../../../../proto/gen/objects.ts'
import { WantedStack } from '../../../../../proto/gen/releases.ts'
import { ADMIN, imagesIn, nameOf } from '../../../../shared/access/index.ts'
import { describeUnused, formatNames } from '../../../../shared/api-types/stack-variables.ts'
import { failedPrecondition } from '../../../../shared/base/errors.ts'
import { toGeneralVariables } from '../../../../shared/compose/variables/expand.ts'
import { requireTrustedVariables } from '../../../control/variables.ts'
import type { Draft } from '../draft.ts'
import { contentOf, listReleases, listServices } from '../records.ts'
import { describeProject, withNetworkNames } from '../rollback.ts'
import { runsOnce } from '../specs.ts'
import { VariableChange } from './change.ts'
import { listFiles, planPayloads, withPayloads } from './payloads.ts'
import { findRunningContent, hashValue, readRecord, readStored, type VariableRecord } from './record.ts'

/** @throws failed-precondition `needs-deployment`, `deployer-variables`; invalid-argument `compose-file` */
export function planApplication(draft: Draft): WantedStack {
  const { view, stack, deployerId } = draft.writer
  const content = findRunningContent(view, stack)
  const record = readRecord(content)
  const running = listServices(view, stack).flatMap(({ spec }) => spec ?? [])
  if (record === undefined || running.length === 0)
    throw needsDeployment(draft, `no running release of ${stack} has a record of where its variables are used`)
  if (deployerId === ADMIN) requireTrustedVariables(view, stack)
  const change = new VariableChange(draft, record, record.Sources)
  const payloads = planPayloads(
    draft,
    record,
    change,
    running.filter((spec) => !runsOnce(spec)),
  )
  const services = running.map((current) => {
    const name = nameOf({ spec: current })
    const known = content.services.find((each) => each.name === name) ?? ReleaseService.create({ name, hasOrder: true })
    const spec = runsOnce(current)
      ? current
      : change.attribute(current, withPayloads(change.withLabels(change.withEnvironment(current)), payloads))
    if (isDeepStrictEqual(spec, current)) draft.untouched.add(name)
    const { hasOrder, hasRollbackOrder, hasFailureAction } = known
    const dependsOn = known.dependsOn.filter(({ service }) =>
      running.some((each) => nameOf({ spec: each }) === service),
    )
    return {
      ...ReleaseService.create({ name, hasOrder, hasRollbackOrder, hasFailureAction, dependsOn }),
      spec: withNetworkNames(draft, content, spec),
    }
  })
  change.finish()
  warnOfSkipped(draft, record, change, running)
  askAboutFixedUses(draft, record, draft.untouched.size < services.length)
  draft.warnings.push(...describeUnused(record.Sources.Usage, Object.keys(readStored(view, stack)), stack))
  draft.images.push(...running.flatMap(({ task }) => imagesIn(task)))
  const ofProject = listReleases(view, stack).find(
    ({ state, origin }) => state === ReleaseState.COMPLETE && origin !== ReleaseOrigin.SERVICES,
  )
  return {
    ...WantedStack.create(),
    ...(ofProject && describeProject(ofProject, contentOf(view, ofProject))),
    ...listFiles(running, payloads),
    services,
  }
}

function needsDeployment({ writer: { view, stack } }: Draft, why: string): Error {
  const followsGit = Boolean(view.get('gitSource', stack)?.url) || view.byName('gitSource', stack).length > 0
  const command = followsGit ? 'stack update --redeploy' : 'stack deploy'
  return failedPrecondition('needs-deployment', `${why}; run "essaim ${command} ${stack}"`)
}

/** A leaked key must be replaceable although another variable waits for a deployment. */
function askAboutFixedUses(draft: Draft, { Fixed }: VariableRecord, hasOtherChanges: boolean): void {
  const stored = Object.entries(toGeneralVariables(readStored(draft.writer.view, draft.writer.stack)))
  const hashes = new Map(stored.map(([name, value]) => [name, hashValue(value)]))
  const changed = Fixed.filter(({ Name, IsStored, Value }) =>
    hashes.has(Name) ? hashes.get(Name) !== Value : IsStored,
  )
  if (changed.length === 0) return
  const why = `only a deployment can change ${formatNames(changed.map(({ Name, Place }) => `${Name} in ${Place}`))}`
  if (!hasOtherChanges) throw needsDeployment(draft, why)
  draft.questions.push({ ID: 'partial-variables', Text: `${why}. The earlier value would stay there` })
}

/** A job gets a spec only when it runs, and the record knows only the services of the last deployment's file. */
function warnOfSkipped(
  { warnings }: Draft,
  { Services }: VariableRecord,
  change: VariableChange,
  running: readonly ServiceSpec[],
): void {
  for (const spec of running) {
    const name = nameOf({ spec })
    if (Services.every(({ Name }) => Name !== name))
      warnings.push(`${name} keeps its values, because it was not part of the last deployment`)
    else if (runsOnce(spec) && !isDeepStrictEqual(change.withEnvironment(spec), spec))
      warnings.push(`the job ${name} keeps its values until the next deployment, also for "essaim stack run"`)
  }
}
