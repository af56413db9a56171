/** The handler that predicts the effects of a drain or a failure of a node. */
import type { Forecast, ForecastRequest } from '../../../proto/gen/forecast.ts'
import { forecastNode } from '../forecast/index.ts'
import type { ControlParts } from './parts.ts'
import { find } from './references.ts'

export function forecastHandlers({ store, clock, random }: ControlParts) {
  return {
    async forecastNode(request: ForecastRequest): Promise<Forecast> {
      const nowMs = clock.wallMs()
      return store.draft((draft) =>
        forecastNode(draft, find(draft, 'node', request.nodeId), request, { nowMs, random }),
      )
    },
  }
}
