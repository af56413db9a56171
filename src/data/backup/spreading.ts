/** Words the commands that spread the volumes again, after a recovery has put them on one node. Pure. */
import { toPlainText } from '../../shared/base/safe-text.ts'

/** One volume of a group that was restored together. A move takes the others along. */
export interface RestoredGroup {
  /** The volume as a command names it. */
  readonly reference: string
  readonly formerHostname: string
  readonly hostname: string
}

/** Returns '' if no node has got the volumes of several lost nodes. */
export function describeSpreading(groups: readonly RestoredGroup[]): string {
  const moved = [...Map.groupBy(groups, ({ hostname }) => hostname).values()].flatMap((ofNode) => {
    const byFormerNode = [...Map.groupBy(ofNode, ({ formerHostname }) => formerHostname).values()]
    // The volumes of the fullest lost node stay, which needs the fewest moves.
    return byFormerNode
      .sort((left, right) => right.length - left.length)
      .slice(1)
      .flat()
  })
  if (moved.length === 0) return ''
  return [
    'Volumes of several nodes are now on one. After more machines have joined, spread them with their tasks:',
    ...moved.map(
      ({ reference, formerHostname }) =>
        `    essaim volume move ${reference} NODE  # was on ${toPlainText(formerHostname)}`,
    ),
  ].join('\n')
}
