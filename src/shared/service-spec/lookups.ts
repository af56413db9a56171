/** Reads the fields of stored objects and specs that many parts need. Pure. */
import type { Annotations, ContainerSpec, ServiceSpec, TaskSpec } from '../../../proto/gen/objects.ts'
import { imagesOfMount } from './mounts.ts'

export interface Annotated {
  readonly spec?: { readonly annotations?: Annotations | undefined } | undefined
}

export const nameOf = ({ spec }: Annotated): string => spec?.annotations?.name ?? ''

/** Returns undefined for a task that only attaches a standalone container to a network. */
export const containerIn = (task: TaskSpec | undefined): ContainerSpec | undefined =>
  task?.runtime?.$case === 'container' ? task.runtime.value : undefined

/** Returns the image of the container, and the images that it mounts. */
export function imagesIn(task: TaskSpec | undefined): readonly string[] {
  const container = containerIn(task)
  return container === undefined ? [] : [container.image, ...container.mounts.flatMap(imagesOfMount)]
}

export function containerOf(spec: ServiceSpec | undefined): ContainerSpec | undefined {
  return containerIn(spec?.task)
}

export function isJobMode(spec: ServiceSpec | undefined): boolean {
  const mode = spec?.mode?.mode?.$case
  return mode === 'replicatedJob' || mode === 'globalJob'
}
