/** The replicated volumes that this node owns or keeps a copy of, with the file that remembers them. */
import type { Replication } from '../../../proto/gen/objects.ts'
import type { Renewal } from '../../../proto/gen/replication.ts'
import { writeDurably } from '../../shared/base/durable-file.ts'
import { messageOf } from '../../shared/base/errors.ts'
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
  /** The owner's data in the epoch of the member's record. */
  dataId: string
  /** The owner's data has at least this generation, unless its disk was set back. 0 until a leader has answered. */
  generation: number
  /** A leader that has confirmed the record has sent it to this process. */
  isConfirmed: boolean
  /** Why a container of the volume is not fenced, so that no new standby may take over. '' if all are. */
  fenceProblem: string
  /** Why this node cannot do its part. '' if it can. */
  problem: string
}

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
  /** Why the last write has failed. '' if it has not. Until the next one, this node confirms no new record. */
  problem = ''

  /**
   * Reads the file. Ignores it if the node has joined with another id since, or if it is corrupt: the leader sends the
   * records again, and `VolumeMember.initial` assumes the worst about earlier promises.
   *
   * @throws the system's error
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

  /** Records which data the member's record is about. */
  identify(holding: HeldVolume, { name, dataId, generation }: Renewal): void {
    this.#isDirty ||= holding.name !== name || holding.dataId !== dataId
    holding.name = name
    holding.dataId = dataId
    holding.generation = generation
  }

  drop(volumeId: string): void {
    if (this.#byId.delete(volumeId)) this.#isDirty = true
  }

  /** Writes what has changed. Does not reject: after a failure, the members know that they are not saved. */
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
