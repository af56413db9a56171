/** Tells the engine whether the cluster allows evictions. The last response holds while no manager is reachable. */
import type { ContainerEngine } from '../../engine/contract.ts'
import type { CreateWorkerFeature } from './contract.ts'

export function evictionSetting(engine: Pick<ContainerEngine, 'allowEvictions'>): CreateWorkerFeature {
  return () => ({
    received(frame) {
      if (frame.$case === 'mayEvict') engine.allowEvictions(frame.value)
    },
    leave: async () => engine.allowEvictions(false),
  })
}
