/** Tells the engine whether the cluster lets it kill for lack of memory. That holds while no manager is reachable. */
import type { ContainerEngine } from '../../engine/contract.ts'
import type { CreateWorkerFeature } from './contract.ts'

export function pressureRelief(engine: Pick<ContainerEngine, 'allowMemoryKills'>): CreateWorkerFeature {
  return () => ({
    received(frame) {
      if (frame.$case === 'mayKill') engine.allowMemoryKills(frame.value)
    },
    leave: async () => engine.allowMemoryKills(false),
  })
}
