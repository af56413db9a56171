/**
 * Reads and writes the marks of a service that concern its exits. Version 0.5.0 kept two of them in `Service.setup`.
 * No upgrade has converted that field, so it is still read. Pure. See docs/design/replicas.md.
 */
import type { Service } from '../../../proto/gen/objects.ts'

/** Returns true for a service that Docker's client has created, or that version 0.5.0 has taken for a server. */
export function wasAlwaysRestarted({ followsFile, setup }: Service): boolean {
  const wasSetup = setup !== undefined && (setup.releaseId === undefined || setup.mayFinish === true)
  return followsFile !== true && !wasSetup
}

/** Returns the service with `followsFile`. */
export function withFileRules(service: Service): Service {
  return { ...service, followsFile: true, staysFinished: staysFinished(service) || undefined, setup: undefined }
}

export const staysFinished = (service: Service): boolean =>
  service.staysFinished === true || service.setup?.isDone === true

export const withRepeat = (service: Service): Service => ({ ...service, isRepeated: true })

/** Returns the service without `staysFinished`. */
export function withFurtherRuns(service: Service): Service {
  return { ...service, staysFinished: undefined, setup: service.setup && { ...service.setup, isDone: false } }
}
