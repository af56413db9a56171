/**
 * Reads what `docker commit` needs from a container. A running container is paused during the action if `pause` is set.
 */
import type { CommitSource } from '../../api/routes/images.ts'
import type { ContainerConfig } from '../../engine-api/containers.ts'
import type { ImageConfig } from '../../engine-api/images.ts'
import type { ContainerEngine } from '../../engine/contract.ts'

export async function withCommitSource<T>(
  engine: ContainerEngine,
  reference: string,
  pause: boolean,
  action: (source: CommitSource) => Promise<T>,
): Promise<T> {
  const container = await engine.inspect(reference)
  const source: CommitSource = {
    containerId: container.Id,
    parentId: container.Image,
    config: imageConfigOf(container.Config),
    createdBy: [container.Path, ...container.Args].join(' '),
  }
  const paused = pause && container.State.Running && !container.State.Paused
  if (!paused) return action(source)
  await engine.pause(container.Id)
  try {
    return await action(source)
  } finally {
    await engine.unpause(container.Id)
  }
}

/** Returns the part of a container's config that an image keeps. Leaves out undefined fields. */
function imageConfigOf(config: ContainerConfig): ImageConfig {
  return Object.fromEntries(Object.entries(config).filter(([, value]) => value !== undefined))
}
