/** Makes images directly from the archives of their layers. The steps are cached like those of a Dockerfile. */
import type { BuildImages, BuildStep } from '../../runtime/image/index.ts'
import { machinePlatform } from '../../runtime/image/platform.ts'
import type { LayerSteps } from './contract.ts'

/** @param holds gets the id of each image that is found or made */
export function createLayerSteps(
  images: BuildImages,
  { scope, holds, signal }: { readonly scope: string; readonly holds: Set<string>; readonly signal: AbortSignal },
): LayerSteps {
  const toStep = (parentId: string, inputs: unknown): BuildStep => ({
    parentId,
    inputs,
    scope,
    config: {},
    createdBy: 'packed files',
    author: '',
    platform: machinePlatform(process.arch),
  })
  return {
    async find(parentId, inputs) {
      const id = await images.findStep(toStep(parentId, inputs), [])
      if (id !== undefined) holds.add(id)
      return id
    },
    async add(parentId, inputs, archive) {
      const id = await images.addStep(toStep(parentId, inputs), archive, signal).finally(() => archive.destroy())
      holds.add(id)
      return id
    },
  }
}
