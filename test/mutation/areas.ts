/** The code that is mutated, and the tests that should notice. List only tests that never wait for a real clock. */

export interface Area {
  /** Patterns below src. */
  readonly sources: readonly string[]
  /** Patterns below test, without `.test.ts`. */
  readonly tests: readonly string[]
}

export const AREAS: Readonly<Record<string, Area>> = {
  deletion: {
    sources: [
      'shared/disk/{plan,retention}.ts',
      'shared/replication/snapshots.ts',
      'manager/backup/retention.ts',
      'worker/volumes/plan.ts',
    ],
    tests: [
      'unit/daemon/disk-collection',
      'unit/data/{points/*,replication/snapshots}',
      'unit/manager/backup/{rules,wrong-clock}',
      'unit/manager/volumes/moves',
      'unit/worker/volume-plan',
    ],
  },
  kills: {
    sources: ['shared/memory/*.ts', 'manager/task-rules/predecessor.ts'],
    tests: ['unit/shared/memory/*', 'unit/manager/{estimates/*,orchestrator/kills}'],
  },
  moves: {
    sources: [
      'manager/orchestrator/{moves,reservation-enforcer}.ts',
      'manager/task-rules/movable.ts',
      'manager/{task-rules/departure,placement/spread}.ts',
      'manager/volumes/{moves,leaving,standing}.ts',
    ],
    tests: [
      'unit/manager/{estimates/*,forecast,orchestrator/{move*,loops,tasks}}',
      'unit/manager/volumes/!(planted-bugs)',
      'scenarios/orchestrator/*',
    ],
  },
  placement: {
    sources: ['manager/placement/*.ts', 'manager/scheduler/{ledger,strategies,volumes}.ts'],
    tests: ['unit/manager/{estimates/*,forecast,placement/*,scheduler/!(packing),volumes/{binding,places}}'],
  },
  replicas: {
    sources: [
      'manager/task-rules/{revival,stops,supervision}.ts',
      'manager/orchestrator/slot/*.ts',
      'manager/stacks/stops/{commands,loop}.ts',
      'worker/tasks/{replica,restart-plan,start-gate,supervisor}.ts',
    ],
    tests: [
      'unit/manager/stacks/{start-guards,stops,releases/{down,restarts}}',
      'unit/manager/orchestrator/{restart,slot}',
      'unit/worker/{ended-tasks,runner}',
    ],
  },
  releases: {
    sources: ['manager/stacks/releases/{running,verifying}/*.ts'],
    // The tests of variables are slow, and reach only the planner.
    tests: ['unit/manager/stacks/releases/!(variables*|env-files)'],
  },
  raft: {
    sources: ['manager/raft/core/*.ts'],
    tests: ['unit/manager/raft/!(log|stall|transport)', 'scenarios/raft/*'],
  },
  access: {
    sources: ['shared/access/*.ts'],
    tests: ['unit/shared/access/*', 'unit/manager/{control/user-keys,stacks/releases/permissions}'],
  },
}
