/** Asks the nodes which volumes of a stack lack periodic restore points, so that the plan of a release can say so. */
import { LOSS_OBSTACLES } from '../../shared/api-types/volume-history.ts'
import { bestEffort } from '../../shared/base/best-effort.ts'
import type { DataCheckDeps } from './data-checks.ts'

/** The timeout is short, because a hotfix may be waiting. A node that responds late causes no warning. */
const ASK_TIMEOUT_MS = 1_000

/** Never fails. A stack without such volumes calls no node. */
export async function listPointWarnings(
  { control, peers }: DataCheckDeps,
  stack: string,
  signal: AbortSignal,
): Promise<readonly string[]> {
  const warnings: string[] = []
  await bestEffort('ask the nodes about their restore points', async () => {
    const listed = await control.listVolumes({ filters: {} }, signal)
    const volumes = listed.volumes
      .flatMap(({ volume }) => volume ?? [])
      .filter(({ origin, needed }) => needed && origin?.stack === stack && origin.periodicCopies)
    if (volumes.length === 0) return
    const responses = await peers.askAll('points.coverage', {}, { signal, timeoutMs: ASK_TIMEOUT_MS })
    for (const { id, name, nodeId } of volumes) {
      const reply = responses.find((response) => response.nodeId === nodeId)?.reply
      const obstacle = reply?.find(({ volumeId }) => volumeId === id)?.obstacle
      if (obstacle !== undefined) warnings.push(`volume ${name} ${LOSS_OBSTACLES[obstacle]}`)
    }
  })
  return warnings
}
