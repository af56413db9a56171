/**
 * The conditions of a node that is alive but cannot work properly. See docs/design/conditions.md.
 *
 * To add a kind, add a row to `CONDITIONS`, and call `NodeConditions.set` (src/daemon/conditions) on the node.
 */
import type { Node, NodeCondition } from '../../../proto/gen/objects.ts'
import { toSafeText } from '../base/safe-text.ts'

interface ConditionRow {
  /** Continues a sentence that begins with the node's name. */
  readonly text: string
  /** The same, for the end of the condition. */
  readonly clearedText: string
  readonly advice: string
  /** True if no task can start on the node. Otherwise the node is only the scheduler's last choice. */
  readonly blocksStarts: boolean
}

/** Causes come before their possible effects. */
export const CONDITIONS = {
  'disk-read-only': {
    text: 'cannot write to its disk',
    clearedText: 'can write to its disk again',
    advice: 'Read "dmesg" there; repair the file system or replace the disk, and reboot the machine',
    blocksStarts: true,
  },
  'disk-hung': {
    text: 'has a disk that does not respond',
    clearedText: 'gets responses from its disk again',
    advice: 'Read "dmesg" there, and check the storage of the machine',
    blocksStarts: true,
  },
  'disk-full': {
    text: 'has a nearly full disk',
    clearedText: 'has enough disk space again',
    advice: 'Run "docker system df" there to see what uses the space',
    blocksStarts: false,
  },
  'cannot-start': {
    text: 'cannot start containers',
    clearedText: 'can start containers again',
    advice: 'Run "essaim system check" there, and read "journalctl -u essaimd"',
    blocksStarts: true,
  },
  'clock-wrong': {
    text: 'has a wrong clock',
    clearedText: 'has the right time again',
    advice: 'Compare "date" on all nodes, and run "timedatectl set-ntp true" where it is wrong',
    blocksStarts: false,
  },
} as const satisfies Record<string, ConditionRow>

export type ConditionKind = keyof typeof CONDITIONS

export interface KnownCondition extends NodeCondition {
  readonly kind: ConditionKind
}

const KINDS = Object.keys(CONDITIONS) as readonly ConditionKind[]
const MAX_DETAIL_LENGTH = 300
const NONE: readonly KnownCondition[] = []

/**
 * Returns the first condition of each known kind, in the order of `CONDITIONS`. The input may come from a hostile node.
 */
export function parseConditions(items: readonly NodeCondition[]): readonly KnownCondition[] {
  return KINDS.flatMap((kind) => {
    const item = items.find((each) => each.kind === kind)
    return item ? { ...item, kind, detail: toSafeText(item.detail.slice(0, MAX_DETAIL_LENGTH).toWellFormed()) } : []
  })
}

/** Returns the conditions of a node. A node that is down keeps those that it last had. */
export function listConditions(node: Node | undefined): readonly KnownCondition[] {
  const stored = node?.status?.conditions?.items
  const isFull = node?.description?.diskNearlyFull === true
  if (stored === undefined && !isFull) return NONE
  return parseConditions([...(stored ?? []), ...(isFull ? [{ kind: 'disk-full', detail: '' }] : [])])
}

export function hasCondition(node: Node | undefined, kind: ConditionKind): boolean {
  return listConditions(node).some((each) => each.kind === kind)
}

/** Returns the condition because of which no task can start on the node, if it has one. */
export function findBlockingCondition(node: Node | undefined): KnownCondition | undefined {
  return listConditions(node).find(({ kind }) => CONDITIONS[kind].blocksStarts)
}

/** Returns true for a condition that also harms the tasks that already run. */
export function isDiskFailure(condition: Pick<KnownCondition, 'kind'> | undefined): boolean {
  return condition?.kind === 'disk-read-only' || condition?.kind === 'disk-hung'
}
