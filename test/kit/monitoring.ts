/** Waits until a cluster tells about a situation, in `essaim history` or in `essaim status`. */
import assert from 'node:assert/strict'
import type { History } from '../../src/shared/api-types/history.ts'
import type { ClusterStatus, Problem } from '../../src/shared/api-types/status.ts'
import { eventually, type TestHost } from './cluster.ts'

/** Waits until the sentences of the history, one on each line, match all patterns. */
export async function historySays(manager: TestHost, ...patterns: readonly RegExp[]): Promise<void> {
  await eventually(`the history to say ${patterns.join(' and ')}`, async () => {
    const { Entries } = (await manager.api('GET', '/history?tail=10000')).body as History
    const text = Entries.map(({ Text }) => Text).join('\n')
    return patterns.every((pattern) => pattern.test(text)) || assert.fail(text)
  })
}

/** Leaves out that backups are off, which holds for most test clusters, and the disk of the machine that runs them. */
export async function listProblems(manager: TestHost): Promise<readonly Problem[]> {
  const { status, body } = await manager.api('GET', '/status')
  assert.equal(status, 200, JSON.stringify(body))
  return (body as ClusterStatus).Problems.filter(({ Kind }) => Kind !== 'no-backup' && Kind !== 'disk-full')
}

/** Waits until the problems, as lines of the form `kind: message`, match the pattern. */
export async function statusSays(manager: TestHost, pattern: RegExp): Promise<void> {
  await eventually(`the status to say ${String(pattern)}`, async () => {
    const text = (await listProblems(manager)).map(({ Kind, Message }) => `${Kind}: ${Message}`).join('\n')
    return pattern.test(text) || assert.fail(text)
  })
}
