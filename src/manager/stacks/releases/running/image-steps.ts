/** The steps that wait for the images of a release. The leader's essaimd does the work (src/stacks/images). */
import { StepState } from '../../../../../proto/gen/objects.ts'
import type { ReleaseStep } from '../../../../../proto/gen/objects.ts'
import { imagesState, withBuiltImages } from '../../images/index.ts'
import { withBuiltVolumes } from '../planning/slot-volumes.ts'
import { hasEnded } from '../model/records.ts'
import type { Run } from '../run.ts'
import { type StepResult, CONTINUE, failed, WROTE } from '../step-result.ts'

export function followBuild(run: Run, step: ReleaseStep): StepResult {
  if (hasEnded(step)) return CONTINUE
  const { builds, state, error, lacksSpace } = imagesState(run.view, run.release.id)
  const ownStates = builds.filter(({ service }) => service === step.name).map((build) => build.state)
  if (ownStates.includes('failed') && builds.some(({ lacksFiles }) => lacksFiles))
    return failed({ code: 'context-incomplete', service: step.name }, step.name)
  if (ownStates.includes('failed') && lacksSpace) return failed({ code: 'disk-full', quote: error }, step.name)
  if (ownStates.includes('failed')) return failed({ code: 'build-failed', service: step.name, quote: error }, step.name)

  // If the build of another service has failed, its own step reports that.
  const hasFailedAsWhole = state === 'failed' && builds.every((build) => build.state !== 'failed')
  if (ownStates.every((each) => each === 'done')) run.end(step)
  else if (step.state === StepState.PENDING && ownStates.includes('running')) run.start(step)
  else if (hasFailedAsWhole) return failed({ code: lacksSpace ? 'disk-full' : 'images-failed', quote: error })
  return CONTINUE
}

/** Waits until the nodes have the images, and then writes their digests into the release's specs. */
export function followDistribution(run: Run, step: ReleaseStep): StepResult {
  if (hasEnded(step)) return CONTINUE
  if (step.state === StepState.PENDING) run.start(step)
  const { view, content } = run
  const { state, error, lacksSpace } = imagesState(view, content.id)
  if (state === 'failed') return failed({ code: lacksSpace ? 'disk-full' : 'images-failed', quote: error })
  if (state !== 'done') return CONTINUE

  run.end(step)
  const services = content.services.map((each) =>
    each.spec ? withBuiltVolumes(run, { ...each, spec: withBuiltImages(view, content.id, each.spec) }) : each,
  )
  if (services.every(({ spec }, index) => spec === content.services[index]?.spec)) return CONTINUE
  view.update('releaseContent', { ...content, services })
  return WROTE
}
