/**
 * Decides whether the node of a replica has everything that the volume's tasks need. A failover to another node would
 * leave the service down, also after the old node has returned.
 */
import { MountType, type Task, type Volume } from '../../../proto/gen/objects.ts'
import { TaskNeed, type TaskNeeds } from '../../../proto/gen/replication.ts'
import { toSafeText } from '../../shared/base/safe-text.ts'
import { CONDITIONS, findBlockingCondition } from '../../shared/causes/conditions.ts'
import { refusalOfAll, type RefusalKind } from '../placement/index.ts'
import type { ReadView } from '../store/index.ts'
import { groupOf } from '../volumes/moves.ts'
import { imagesOfMount } from '../../shared/service-spec/mounts.ts'
import { isDockerDirectory } from '../../shared/volumes/docker-root.ts'

/** Limits for the data that a node can make the leader keep. */
const MAX_NEEDS = 1_000
const MAX_TEXT_LENGTH = 300
/** The protocol checks these itself. */
const CHECKED_ELSEWHERE: readonly RefusalKind[] = ['unavailable', 'constraint']

function listNeeds({ spec }: Task): readonly TaskNeed[] {
  if (spec?.runtime?.$case !== 'container') return []
  const { image, mounts, registryAuth } = spec.runtime.value
  const ofMounts = mounts.flatMap(({ type, source, bind }) => {
    const mustExist = type === MountType.BIND && bind?.createMountpoint !== true && !source.includes('{{')
    return mustExist && !isDockerDirectory(source) ? TaskNeed.create({ hostPath: source }) : []
  })
  const mounted = mounts.flatMap(imagesOfMount).map((each) => TaskNeed.create({ image: each }))
  return [TaskNeed.create({ image, registryAuth }), ...mounted, ...ofMounts]
}

export function listVolumeNeeds(view: ReadView, volume: Volume): readonly TaskNeed[] {
  return groupOf(view, volume).tasks.flatMap(listNeeds)
}

const keyOf = ({ image, hostPath }: TaskNeed): string => (image === '' ? `host path ${hostPath}` : `image ${image}`)

/** Remembers what the nodes have reported to this leader. */
export class ReplicaNeeds {
  /** By node id, and then by `keyOf`: why the node lacks it, or ''. */
  readonly #reports = new Map<string, ReadonlyMap<string, string>>()
  readonly #issueTicket: (nodeId: string, digest: string) => string

  constructor(issueTicket: (nodeId: string, digest: string) => string) {
    this.#issueTicket = issueTicket
  }

  hear(nodeId: string, report: TaskNeeds | undefined): void {
    const toEntry = (need: TaskNeed): readonly [string, string] => [
      keyOf(need),
      toSafeText(need.problem.slice(0, MAX_TEXT_LENGTH)),
    ]
    this.#reports.set(nodeId, new Map(report?.items.slice(0, MAX_NEEDS).map(toEntry)))
  }

  /** Returns what a node must have for its replicas. It gets credentials only for the images that it lacks. */
  listFor(nodeId: string, needs: readonly TaskNeed[]): TaskNeeds {
    const items = [...new Map(needs.map((need) => [keyOf(need), need]))].slice(0, MAX_NEEDS).map(([key, need]) => {
      if (this.#reports.get(nodeId)?.get(key) === '') return { ...need, registryAuth: '' }
      const digest = need.image.split('@')[1]
      return { ...need, ticket: digest === undefined ? '' : this.#issueTicket(nodeId, digest) }
    })
    return { items }
  }

  /** Returns why the volume's tasks could not start on the node, as a clause after its name. '' if they could. */
  findLack(view: ReadView, volume: Volume, nodeId: string): string {
    const node = view.get('node', nodeId)
    if (node === undefined) return ''
    const condition = findBlockingCondition(node)
    if (condition !== undefined) return CONDITIONS[condition.kind].text
    const { tasks } = groupOf(view, volume)
    // During a move, the replacements already hold the room on that node.
    const bound = volume.operation ? [] : tasks.map((task) => ({ ...task, volumeNodeId: nodeId }))
    const refusal = refusalOfAll(view, bound, node)
    if (refusal && !CHECKED_ELSEWHERE.includes(refusal.kind))
      return `cannot take the tasks: ${refusal.explain(1).replace(/ on 1 node$/, '')}`
    const report = this.#reports.get(nodeId)
    if (report === undefined)
      return volume.replication?.copies.find((replica) => replica.nodeId === nodeId)?.lacks ?? ''
    const key = tasks.flatMap((task) => listNeeds(task).map(keyOf)).find((each) => report.get(each) !== '')
    return key === undefined
      ? ''
      : `lacks the ${key.replace(/@sha256:\w+$/, '')} (${report.get(key) ?? 'not checked yet'})`
  }
}
