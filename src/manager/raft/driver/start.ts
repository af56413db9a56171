/** Plans the initial state of a node for each start mode. */
import { conflict, failedPrecondition } from '../../../shared/base/errors.ts'
import type { Member, RaftStart } from '../contract.ts'
import { encodeChange, type Entry, type InitialState, type ConfigurationChange } from '../core/index.ts'
import { memberFrom } from './status.ts'

export interface StartState {
  readonly initial: InitialState
  /** Entries that must be durable before the core runs. */
  readonly toWrite: readonly Entry[]
}

const EMPTY: InitialState = {
  hardState: { term: 0, vote: 0, commit: 0, catchingUp: false },
  snapshot: { index: 0, term: 0, members: [] },
  entries: [],
}

/**
 * @throws conflict `raft-state-exists` if there is an unexpected log
 * @throws failed-precondition `raft-state-missing` if a required log is missing
 */
export function planStart(start: RaftStart, self: Member, found: InitialState | undefined): StartState {
  switch (start.mode) {
    case 'bootstrap':
      if (found !== undefined)
        throw conflict('raft-state-exists', 'the raft directory already holds the log of a cluster')
      return withCommitted(EMPTY, [
        { kind: 'add-learner', member: memberFrom(self) },
        { kind: 'promote', raftId: self.raftId },
      ])
    case 'join':
      return { initial: found ?? EMPTY, toWrite: [] }
    case 'restart':
      if (found === undefined) throw missing()
      return { initial: found, toWrite: [] }
    case 'force-new-cluster':
      if (found === undefined) throw missing()
      // Everything on disk counts as committed, because the lost majority may have acknowledged it.
      return withCommitted(found, [
        { kind: 'add-learner', member: memberFrom(self) },
        { kind: 'only', raftId: self.raftId },
        { kind: 'update', member: memberFrom(self) },
      ])
  }
}

function missing(): Error {
  return failedPrecondition('raft-state-missing', 'the raft directory holds no log', {
    hint: 'Start a new cluster with docker swarm init, or join one.',
  })
}

function withCommitted(found: InitialState, changes: readonly ConfigurationChange[]): StartState {
  const term = found.hardState.term + 1
  const last = found.entries.at(-1)?.index ?? found.snapshot.index
  const added = changes.map((change, at): Entry => ({
    index: last + 1 + at,
    term,
    type: 'membership',
    data: encodeChange(change),
  }))
  return {
    initial: {
      snapshot: found.snapshot,
      entries: [...found.entries, ...added],
      hardState: { term, vote: 0, commit: last + added.length, catchingUp: false },
    },
    toWrite: added,
  }
}
