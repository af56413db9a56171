/** Runs a Raft node on the caller's thread, with the given components. */
import type { StateMachine } from '../../src/manager/raft/contract.ts'
import {
  RaftDriver,
  type Applier,
  type DriverComponents,
  type DriverSettings,
} from '../../src/manager/raft/driver/index.ts'

export function createLocalRaftNode(
  settings: DriverSettings,
  components: Omit<DriverComponents, 'applier'> & { readonly stateMachine: StateMachine },
): RaftDriver {
  return new RaftDriver(settings, { ...components, applier: localApplier(components.stateMachine) })
}

function localApplier(stateMachine: StateMachine): Applier {
  let applied = 0
  return {
    apply(entries, done) {
      stateMachine.apply(entries)
      applied = entries.at(-1)?.index ?? applied
      done()
    },
    async snapshot() {
      const index = applied
      return { index, chunks: await stateMachine.snapshot() }
    },
    async restore(chunks, index) {
      await stateMachine.restore(chunks, index)
      applied = index
    },
  }
}
