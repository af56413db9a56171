/**
 * Membership changes, one at a time (thesis 4.1 to 4.3).
 *
 * As in etcd, a change takes effect when it is applied, not when it is appended. This is safe for two reasons:
 * - A leader appends the next change only after it has applied the previous one. So every node that stores the later
 *   change knows that the earlier one is committed.
 * - A member does not start an election while a committed change is not applied (`mayCampaign`).
 */
import type { RaftConfiguration, CoreMember } from './types.ts'

export type ConfigurationChange =
  | { readonly kind: 'add-learner'; readonly member: Omit<CoreMember, 'learner'> }
  | { readonly kind: 'promote'; readonly raftId: number }
  | { readonly kind: 'remove'; readonly raftId: number }
  | { readonly kind: 'update'; readonly member: Omit<CoreMember, 'learner'> }
  /** Recovery: removes all other members. Written only by the remaining member itself, never proposed. */
  | { readonly kind: 'only'; readonly raftId: number }

/** Returns the configuration after `change`. A change for a member that no longer exists has no effect. */
export function applyChange(configuration: RaftConfiguration, change: ConfigurationChange): RaftConfiguration {
  switch (change.kind) {
    case 'add-learner':
      if (configuration.some((member) => member.raftId === change.member.raftId)) return configuration
      return sorted([...configuration, { ...change.member, learner: true }])
    case 'promote':
      return configuration.map((member) => (member.raftId === change.raftId ? { ...member, learner: false } : member))
    case 'remove':
      return configuration.filter((member) => member.raftId !== change.raftId)
    case 'update':
      return configuration.map((member) =>
        member.raftId === change.member.raftId ? { ...change.member, learner: member.learner } : member,
      )
    case 'only':
      return configuration
        .filter((member) => member.raftId === change.raftId)
        .map((member) => ({ ...member, learner: false }))
  }
}

export function votersOf(configuration: RaftConfiguration): readonly number[] {
  return configuration.filter((member) => !member.learner).map((member) => member.raftId)
}

export function findMember(configuration: RaftConfiguration, raftId: number): CoreMember | undefined {
  return configuration.find((member) => member.raftId === raftId)
}

function sorted(members: CoreMember[]): RaftConfiguration {
  return members.sort((a, b) => a.raftId - b.raftId)
}

/**
 * Encodes a change as JSON, because changes are rare and a later version can add fields. `version` allows unknown
 * formats to be refused.
 */
export function encodeChange(change: ConfigurationChange): Uint8Array {
  return new TextEncoder().encode(JSON.stringify({ version: 1, ...change }))
}

/**
 * Decodes a membership change.
 *
 * @throws if this build does not know the version or kind; skipping the change would make the managers' states differ
 */
export function decodeChange(data: Uint8Array): ConfigurationChange {
  const parsed = JSON.parse(new TextDecoder().decode(data)) as ConfigurationChange & { readonly version: number }
  const known = ['add-learner', 'promote', 'remove', 'update', 'only']
  if (parsed.version !== 1 || !known.includes(parsed.kind)) {
    throw new Error(`unknown format of a membership change: version ${String(parsed.version)}, kind ${parsed.kind}`)
  }
  const isWhole = 'member' in parsed ? isMember(parsed.member) : Number.isSafeInteger(parsed.raftId)
  if (!isWhole) throw new Error(`membership change ${parsed.kind} does not name a member`)
  return parsed
}

function isMember(member: Omit<CoreMember, 'learner'>): boolean {
  const { raftId, nodeId, address, raftPort } = member
  return (
    Number.isSafeInteger(raftId) &&
    Number.isSafeInteger(raftPort) &&
    typeof nodeId === 'string' &&
    typeof address === 'string'
  )
}
