/** Finds moves from Docker that have stopped half-way. */
import type { Config } from '../../../proto/gen/objects.ts'
import { UNFINISHED_LABEL } from '../api-types/migration-labels.ts'
import { ownerOf } from '../base/stack-labels.ts'
import type { StatusFacts } from './facts.ts'
import { CLUSTER, createFinding, type ProblemFinding } from './finding.ts'

/** The default timeout of `essaim migrate`. Until then, the command may simply be at work. */
const CRITICAL_AFTER_MS = 5 * 60_000

/** A deployer can create a config with this label too, but not one without an owner. */
export function isUnfinishedJournal({ spec }: Config): boolean {
  const labels = spec?.annotations?.labels
  return labels?.[UNFINISHED_LABEL] !== undefined && ownerOf(labels) === ''
}

export function findUnfinishedMoves({ unfinishedJournals = [], nowMs }: StatusFacts): readonly ProblemFinding[] {
  return unfinishedJournals.map(({ spec, meta }) => {
    const stacks = spec?.annotations?.labels[UNFINISHED_LABEL] ?? ''
    const sinceMs = meta?.createdAtMs ?? nowMs
    return createFinding('move-unfinished', `migration/${stacks}`, {
      subject: CLUSTER,
      critical: nowMs - sinceMs > CRITICAL_AFTER_MS,
      sinceMs,
      message: `The move of ${stacks.replaceAll(',', ', ')} from Docker is not finished, so neither side may be serving`,
      advice:
        'Unless "essaim migrate" still runs, run it again, or roll back with its option --undo. ' +
        `If Docker's machines are gone, run "essaim config rm ${spec?.annotations?.name}"`,
    })
  })
}
