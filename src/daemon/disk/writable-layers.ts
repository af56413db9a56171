/** Finds the directories in which containers keep the files that they write outside their mounts. */
import type { ContainerEngine } from '../../engine/index.ts'
import { hasClass } from '../../shared/base/errors.ts'

/** Returns undefined if the container does not exist. */
export async function findWritableLayer(
  engine: Pick<ContainerEngine, 'inspect'>,
  container: string,
): Promise<string | undefined> {
  try {
    return (await engine.inspect(container)).GraphDriver.Data?.['UpperDir']
  } catch (error) {
    if (hasClass(error, 'not-found')) return undefined
    throw error
  }
}
