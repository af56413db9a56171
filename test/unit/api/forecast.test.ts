/** The route of forecasts, with three managers. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Forecast } from '../../../proto/gen/forecast.ts'
import { Node, Reachability } from '../../../proto/gen/objects.ts'
import { Query } from '../../../src/api/route.ts'
import { nodeRoutes } from '../../../src/api/routes/nodes.ts'
import type { NodeForecast } from '../../../src/shared/api-types/forecast.ts'

const nodes = ['m1', 'm2', 'm3'].map((id) =>
  Node.fromPartial({ id, manager: { reachability: Reachability.REACHABLE } }),
)

async function ask(query: string): Promise<NodeForecast> {
  const routes = nodeRoutes({
    control: {
      listNodes: () => Promise.resolve({ nodes }),
      getNode: ({ reference }) => Promise.resolve(nodes.find(({ id }) => id === reference)!),
      forecastNode: () => Promise.resolve(Forecast.create()),
      updateNode: () => assert.fail(),
      removeNode: () => assert.fail(),
    },
  })
  const replies: NodeForecast[] = []
  const json = (_status: number, reply: NodeForecast) => replies.push(reply)
  const request = { params: { id: 'm1' }, query: new Query(new URLSearchParams(query)), json }
  await routes.find(({ path }) => path.endsWith('/forecast'))!.handle(request as never)
  return replies[0]!
}

test('the majority in a forecast counts all named nodes, and each only once', async () => {
  assert.equal((await ask('event=failure&with=m1')).KeepsMajority, true)
  assert.equal((await ask('event=failure&with=m2')).KeepsMajority, false)
})
