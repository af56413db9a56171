/**
 * Reads and writes the marks of a service that concern its exits. Version 0.5.0 kept two of them in `Service.setup`, so
 * that is still read, and written while an upgrade can be undone. Pure. See docs/design/replicas.md.
 */
import type { Service } from '../../../proto/gen/objects.ts'
import { EXITS_LEVEL, REPEATS_LEVEL } from '../../shared/base/feature-level.ts'
import type { ReadView } from '../store/index.ts'

/** Returns true once no upgrade can return to a version that lacks the marks. */
export const hasExitsLevel = (view: ReadView): boolean => (view.cluster()?.featureLevel ?? 0) >= EXITS_LEVEL

/** Returns true for a service that Docker's client has created, or that version 0.5.0 has taken for a server. */
export function wasAlwaysRestarted({ followsFile, setup }: Service): boolean {
  const wasSetup = setup !== undefined && (setup.releaseId === undefined || setup.mayFinish === true)
  return followsFile !== true && !wasSetup
}

/** Returns the service with `followsFile`. */
export function withFileRules(view: ReadView, service: Service): Service {
  if (!hasExitsLevel(view))
    return { ...service, setup: service.setup ?? { releaseId: '', mayFinish: true, isDone: false } }
  return { ...service, followsFile: true, staysFinished: staysFinished(service) || undefined, setup: undefined }
}

export const staysFinished = (service: Service): boolean =>
  service.staysFinished === true || service.setup?.isDone === true

/** Returns the service with `staysFinished`. */
export function withoutFurtherRuns(view: ReadView, service: Service): Service {
  return hasExitsLevel(view) ? { ...service, staysFinished: true } : { ...service, setup: { isDone: true } }
}

/** Returns the service with `isRepeated`. */
export function withRepeat(view: ReadView, service: Service): Service {
  return (view.cluster()?.featureLevel ?? 0) >= REPEATS_LEVEL ? { ...service, isRepeated: true } : service
}

/** Returns the service without `staysFinished`. */
export function withFurtherRuns(service: Service): Service {
  return { ...service, staysFinished: undefined, setup: service.setup && { ...service.setup, isDone: false } }
}
