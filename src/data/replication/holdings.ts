/** Tracks the replicated volumes that this node owns or keeps a replica of, and persists them in a state file. */
import type { Replication } from '../../../proto/gen/objects.ts'
import type { Renewal } from '../../../proto/gen/replication.ts'
import { writeDurably } from '../../shared/base/durable-file.ts'
import { messageOf } from '../../shared/base/errors.ts'
import type { FaultObject } from '../../shared/base/faults.ts'
import { newLocalId } from '../../shared/base/ids.ts'
import { SerialQueue } from '../../shared/base/lifecycle.ts'
import type { LiveVolume } from '../../runtime/volume/index.ts'
import { readRecord } from '../../shared/base/read-state.ts'
import type { ReplicationComponents } from './contract.ts'
import { VolumeMember, type StoredMember } from '../../shared/replication/index.ts'

export interface HeldVolume {
  /** The volume's id in the cluster. */
  readonly id: string
  readonly member: VolumeMember
  name: string
  /** The id of the owner's data in the epoch of `member.record`. */
  dataId: string
  /**
   * The minimum generation of the owner's data. A lower generation on disk means that the disk was rolled back. 0 until
   * a leader has responded.
   */
  generation: number
  /** True once this process has received the record from a leader that has confirmed it. */
  isConfirmed: boolean
  /**
   * The reason why a container of the volume is not fenced, which bars new standbys from taking over. '' if all
   * containers are fenced.
   */
  fenceProblem: string
  /** The reason why this node cannot send or receive the volume's snapshots; '' if there is no problem. */
  problem: string
}

export const toFaultObject = ({ id }: Pick<HeldVolume, 'id'>): FaultObject => ({ type: 'volume', id })

interface StateFile {
  readonly nodeId: string
  readonly volumes: readonly (Pick<HeldVolume, 'id' | 'name' | 'dataId'> & { readonly stored: StoredMember })[]
}

function parseStateFile(text: string): StateFile | undefined {
  const state = JSON.parse(text) as StateFile
  return state.volumes.every(({ stored }) => Array.isArray(stored.record.copies)) ? state : undefined
}

type Components = Pick<ReplicationComponents, 'clock' | 'logger' | 'disk'>

export class Holdings {
  readonly nodeId: string
  readonly #components: Components
  readonly #file: string
  readonly #run = newLocalId().slice(0, 16)
  readonly #byId = new Map<string, HeldVolume>()
  readonly #writes = new SerialQueue()
  #isDirty = false
  /**
   * The error of the last write of the state file; '' if it succeeded. After a failure, this node acknowledges no new
   * record until a write succeeds.
   */
  problem = ''

  /**
   * Loads the state file. Ignores the file if it is corrupt, or if the node has since rejoined with another id. This is
   * safe: the leader resends the records, and `VolumeMember.initial` assumes the worst about earlier promises.
   *
   * @throws the error of a system call
   */
  constructor(components: Components, options: { readonly file: string; readonly nodeId: string }) {
    this.#components = components
    this.#file = options.file
    this.nodeId = options.nodeId
    const { state, value } = readRecord(this.#file, parseStateFile)
    if (state === 'corrupt') components.logger.error({ file: this.#file }, 'the state of replicated volumes is corrupt')
    if (value?.nodeId !== this.nodeId) return
    for (const { stored, ...fields } of value.volumes) this.#add(fields, stored).member.markSaved(stored)
  }

  #add(fields: Pick<HeldVolume, 'id' | 'name' | 'dataId'>, stored: StoredMember): HeldVolume {
    const member = new VolumeMember(
      { nodeId: this.nodeId, run: this.#run },
      stored,
      this.#components.clock.monotonicMs(),
    )
    const holding = { ...fields, member, generation: 0, isConfirmed: false, fenceProblem: '', problem: '' }
    this.#byId.set(holding.id, holding)
    return holding
  }

  get(volumeId: string): HeldVolume | undefined {
    return this.#byId.get(volumeId)
  }

  all(): readonly HeldVolume[] {
    return [...this.#byId.values()]
  }

  owned(): readonly HeldVolume[] {
    return this.all().filter(({ member }) => member.isOwner)
  }

  /** Returns the volume on this node's disk, if the node owns it and has the data of the record's epoch. */
  findData({ member, name, dataId, generation }: HeldVolume): LiveVolume | undefined {
    const live = member.isOwner ? this.#components.disk.find(name) : undefined
    return live?.dataId === dataId && live.generation >= generation ? live : undefined
  }

  join({ volumeId: id, name, dataId }: Renewal, record: Replication, hasSnapshots: boolean): HeldVolume {
    return this.#add({ id, name, dataId }, VolumeMember.initial(record, hasSnapshots))
  }

  /** Updates the volume's name, data id and generation from a renewal. */
  identify(holding: HeldVolume, { name, dataId, generation }: Renewal): void {
    this.#isDirty ||= holding.name !== name || holding.dataId !== dataId
    holding.name = name
    holding.dataId = dataId
    holding.generation = generation
  }

  drop(volumeId: string): void {
    if (this.#byId.delete(volumeId)) this.#isDirty = true
  }

  /**
   * Writes the state file if anything has changed. Never rejects: after a failure, the members stay marked as unsaved.
   */
  save(): Promise<void> {
    return this.#writes.run(async () => {
      const all = this.all()
      if (!this.#isDirty && all.every(({ member }) => member.isSaved)) return
      this.#isDirty = false
      const volumes = all.map(({ id, name, dataId, member }) => ({ id, name, dataId, stored: member.stored }))
      try {
        await writeDurably(this.#file, JSON.stringify({ nodeId: this.nodeId, volumes } satisfies StateFile))
        for (const [index, { stored }] of volumes.entries()) all[index]?.member.markSaved(stored)
        this.problem = ''
      } catch (error) {
        this.#isDirty = true
        this.problem = `its node cannot write ${this.#file}: ${messageOf(error)}`
        this.#components.logger.error({ error: messageOf(error) }, 'cannot write the state of replicated volumes')
      }
    })
  }
}
