/** The handlers that predict the effects of a drain or a failure of a node. */
import type { Capacity, Forecast, ForecastRequest } from '../../../proto/gen/forecast.ts'
import { computeCapacity, forecastNodes } from '../forecast/index.ts'
import { NO_SAMPLES } from '../placement/index.ts'
import type { ControlParts } from './parts.ts'
import { find } from './references.ts'

export function forecastHandlers({ store, clock, random, usage }: ControlParts) {
  const readSamples = () => usage?.samples() ?? NO_SAMPLES
  return {
    async getCapacity(): Promise<Capacity> {
      return store.view((view) => computeCapacity(view, readSamples()))
    },

    async forecastNode({ nodeId, otherNodeIds, fails, keepsMajority }: ForecastRequest): Promise<Forecast> {
      const context = { samples: readSamples(), nowMs: clock.wallMs(), random }
      return store.draft((draft) => {
        const nodes = [...new Set([nodeId, ...otherNodeIds])].map((id) => find(draft, 'node', id))
        return forecastNodes(draft, nodes, { event: fails ? 'failure' : 'drain', keepsMajority }, context)
      })
    },
  }
}
