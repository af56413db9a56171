import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ProblemsRequest } from '../../../proto/gen/status.ts'
import { collectReports } from '../../../src/daemon/status/reports.ts'
import { MAX_MESSAGE_BYTES } from '../../../src/manager/rpc/limits.ts'
import type { Peers } from '../../../src/shared/peer/index.ts'

test("one stack's broken routes on 100 nodes fit into the call that asks for the status", async () => {
  const routes = Array.from({ length: 100 }, (_, at) => ({
    id: `web/${at}`,
    problem: '€'.repeat(300),
    errorsPerSecond: 1,
  }))
  const responses = Array.from({ length: 100 }, (_, at) => ({ nodeId: `n${at}`, reply: { routes } }))
  const reports = await collectReports({ askAll: async () => responses } as unknown as Peers, 1_000)
  assert.ok(ProblemsRequest.encode({ reports, undelivered: {} }).finish().length < MAX_MESSAGE_BYTES)
  assert.deepEqual(
    reports.flatMap((report) => report.routes.map(({ errorsPerSecond }) => errorsPerSecond)),
    routes.map(() => 100),
  )
})
