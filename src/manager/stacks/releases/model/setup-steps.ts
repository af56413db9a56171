/** Finds out whether a service of a release is a setup service. See docs/design/releases.md#setup-services. */
import type { Release, ReleaseService, ReleaseStep, Service } from '../../../../../proto/gen/objects.ts'
import { mayBeSetup, findChosenCondition } from '../../../task-rules/setup.ts'
import type { TaskCensus } from './observe.ts'
import type { Run } from '../run.ts'
import { amend } from './writes.ts'

/** Lets the new tasks of a service finish, unless it has been a server and its file does not say otherwise. */
export function allowFinish(run: Run, { name }: ReleaseStep, service: Service): void {
  const { view, release } = run
  const hasPolicy = findChosenCondition(service.spec) !== undefined
  const wasNoServer = run.entryOf(name).wasSetup === true || service.setup?.mayFinish === true
  const isCandidate = run.creates(name) || wasNoServer || hasPolicy
  const setup = { releaseId: release.id, isDone: false, mayFinish: true }
  amend(view, service.id, () => ({ setup: isCandidate && mayBeSetup(view, service) ? setup : undefined }))
}

/** Marks the service as done if all of its tasks have finished. Returns false if there is nothing to do. */
export function maybeMarkDone(run: Run, step: ReleaseStep, { service, slots, desired, outdated }: TaskCensus): boolean {
  const finished = slots.filter(([newest]) => newest?.isFinishedSetup === true)
  if (service.setup?.releaseId === undefined || finished.length < Math.max(1, desired) || outdated > 0) return false
  amend(run.view, service.id, () => ({ setup: { isDone: true } }))
  run.changeStep(step, { isSetup: true })
  run.note(
    `${step.name} has exited with status 0, so it is done, and runs again only when it changes; if it is a server, give it restart: always`,
  )
  return true
}

/** Returns true if the release has left the service as a setup service. */
export function isSetupAfter({ steps }: Release, { name, wasSetup }: ReleaseService): boolean {
  const step = steps.find((each) => each.name === name && each.watched)
  return (step ? step.isSetup : wasSetup) === true
}
