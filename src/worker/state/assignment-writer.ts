/** Stores the changes of the assignments. An item that cannot be encoded keeps its stored version, and is retried. */
import { Bulkhead } from '../../shared/base/bulkhead.ts'
import type { Clock } from '../../shared/base/clock.ts'
import type { FaultObject, Faults } from '../../shared/base/faults.ts'
import type { AgentStore } from './agent-store.ts'
import type { AssignmentSet, ItemChange, ItemKind } from './assignment-set.ts'

export interface AssignmentWriterComponents {
  readonly clock: Clock
  readonly faults: Faults
  readonly nodeId: string
  readonly store: Pick<AgentStore, 'writeChanges'>
  assignments(): AssignmentSet
  /** Handles the failure of a write. Never rejects. */
  keep(write: Promise<void>): Promise<void>
}

/** The key of these items starts with the id of such an object. The others count as the node's own. */
const OBJECT_TYPES: Partial<Record<ItemKind, FaultObject['type']>> = {
  tasks: 'task',
  endpoints: 'task',
  services: 'service',
  networks: 'network',
  volumes: 'volume',
}

export class AssignmentWriter {
  readonly #components: AssignmentWriterComponents
  readonly #bulkhead: Bulkhead
  #unwritten: readonly ItemChange[] = []

  constructor(components: AssignmentWriterComponents) {
    this.#components = components
    this.#bulkhead = new Bulkhead(components, { part: "agent's database", retry: () => void this.write([]) })
  }

  /** Resolves when the changes are written, or when a retry is scheduled. */
  write(changes: readonly ItemChange[]): Promise<void> {
    const { store } = this.#components
    const { items, seenStoreIndex } = this.#components.assignments()
    const isSuperseded = (old: ItemChange): boolean =>
      changes.some(({ kind, key }) => kind === old.kind && key === old.key)
    const due = [...this.#unwritten.filter((change) => !isSuperseded(change)), ...changes]
    const unwritten: ItemChange[] = []
    const pass = this.#bulkhead.beginPass()
    const written = store.writeChanges(items, due, seenStoreIndex, (change, error) => {
      unwritten.push(change)
      pass.fail(this.#toObject(change), error)
    })
    pass.end()
    this.#unwritten = unwritten
    return this.#components.keep(written)
  }

  stop(): void {
    this.#bulkhead.clear()
  }

  #toObject({ kind, key }: ItemChange): FaultObject {
    const type = OBJECT_TYPES[kind]
    const [id = key] = key.split('/')
    return type === undefined ? { type: 'node', id: this.#components.nodeId } : { type, id }
  }
}
