/** Reads service specs in the Engine API's form, in which every part may be missing. */
import type { Mount } from '../api-types/containers.ts'
import type { ContainerSpec, ServiceSpec } from '../api-types/swarm.ts'

export const containerOf = (spec: ServiceSpec): ContainerSpec => spec.TaskTemplate?.ContainerSpec ?? {}

export const isJob = ({ Mode }: ServiceSpec): boolean => Boolean(Mode?.ReplicatedJob ?? Mode?.GlobalJob)

export const listImages = (specs: readonly ServiceSpec[]): readonly string[] =>
  specs.flatMap((spec) => containerOf(spec).Image ?? [])

/** Returns the spec with other mounts. */
export function withMounts(spec: ServiceSpec, Mounts: readonly Mount[]): ServiceSpec {
  return { ...spec, TaskTemplate: { ...spec.TaskTemplate, ContainerSpec: { ...containerOf(spec), Mounts } } }
}
