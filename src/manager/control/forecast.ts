/** The handlers that predict the effects of a drain or a failure of a node. */
import type { Capacity, Forecast, ForecastRequest } from '../../../proto/gen/forecast.ts'
import { computeCapacity, forecastNode } from '../forecast/index.ts'
import { NO_SAMPLES } from '../placement/index.ts'
import type { ControlParts } from './parts.ts'
import { find } from './references.ts'

export function forecastHandlers({ store, clock, random, usage }: ControlParts) {
  const readSamples = () => usage?.samples() ?? NO_SAMPLES
  return {
    async getCapacity(): Promise<Capacity> {
      return store.view((view) => computeCapacity(view, readSamples()))
    },

    async forecastNode(request: ForecastRequest): Promise<Forecast> {
      const nowMs = clock.wallMs()
      return store.draft((draft) =>
        forecastNode(draft, find(draft, 'node', request.nodeId), request, { samples: readSamples(), nowMs, random }),
      )
    },
  }
}
