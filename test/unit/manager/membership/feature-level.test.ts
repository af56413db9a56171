import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Node } from '../../../../proto/gen/objects.ts'
import { FEATURE_LEVEL, OLDEST_LEVEL } from '../../../../src/shared/base/feature-level.ts'
import { planFeatureLevel } from '../../../../src/manager/membership/role-plan.ts'
import type { MemberStatus } from '../../../../src/manager/raft/contract.ts'

const raised = (inForce: number, managers: readonly number[], workers: readonly number[] = []): number | undefined => {
  const nodes = [...managers, ...workers].map((featureLevel, at) =>
    Node.fromPartial({ id: `n${at}`, description: { featureLevel } }),
  )
  const members = managers.map((_, at) => ({ nodeId: `n${at}` }) as MemberStatus)
  const [step] = planFeatureLevel(inForce, nodes, members)
  return step?.kind === 'raise-feature-level' ? step.level : undefined
}

for (const [sentence, found, expected] of [
  ['is raised once every manager has it', raised(FEATURE_LEVEL - 1, [FEATURE_LEVEL, FEATURE_LEVEL]), FEATURE_LEVEL],
  ['waits for the last manager', raised(FEATURE_LEVEL - 1, [FEATURE_LEVEL, FEATURE_LEVEL - 1]), undefined],
  ['does not wait for a manager that cannot read the log', raised(5, [FEATURE_LEVEL, 5]), OLDEST_LEVEL],
  ['does not wait for workers', raised(FEATURE_LEVEL - 1, [FEATURE_LEVEL], [FEATURE_LEVEL - 1]), FEATURE_LEVEL],
  ['never passes what the leader itself speaks', raised(FEATURE_LEVEL, [FEATURE_LEVEL + 1]), undefined],
  ['never falls', raised(FEATURE_LEVEL + 1, [FEATURE_LEVEL]), undefined],
] as const) {
  test(`the feature level ${sentence}`, () => assert.equal(found, expected))
}
