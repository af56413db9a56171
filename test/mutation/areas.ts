/** The code that is mutated, and the tests that should notice. List only tests that never wait for a real clock. */

export interface Area {
  /** Patterns below src. */
  readonly sources: readonly string[]
  /** Patterns below test, without `.test.ts`. */
  readonly tests: readonly string[]
  /** Each mutant removes a guard. See guards.ts. Default: Stryker's mutants. */
  readonly removesGuards?: true
}

export const AREAS: Readonly<Record<string, Area>> = {
  // Whether a task with data may start, move, be discarded or be written to.
  data: {
    removesGuards: true,
    // Whole directories, so that a new file is never left out.
    sources: [
      'manager/{control,orchestrator,orchestrator/slot,placement,replication,scheduler,task-rules,volumes}/*.ts',
      'manager/stacks/{releases/planning,releases/running,runs,stops}/*.ts',
      'worker/{executor,tasks,volumes}/*.ts',
      'data/{databases,replication}/*.ts',
      'shared/{replication,volumes}/*.ts',
    ],
    tests: [
      'unit/manager/{volumes,replication,backup,estimates,placement}/*',
      'unit/manager/{control,orchestrator,scheduler}/!(large-services|linearizable|packing|slot-states)',
      'unit/manager/{forecast,node-shutdown,preview-expiry,upgrade-and-reboot}',
      'unit/manager/{allocator/replica-identity,automation/sleep-groups,dispatcher/hub}',
      'unit/manager/stacks/!(tag-check)',
      'unit/manager/stacks/releases/!(variables*|env-files)',
      'unit/worker/{container-request,ended-tasks,faults,kept-files,rivals,runner,stopped-tasks,transitions,volume-*}',
      'unit/data/{databases,history,replication}/*',
      'unit/shared/{volumes,access/volume-canaries}',
      'scenarios/orchestrator/*',
    ],
  },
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
      'manager/orchestrator/{optional-moves,reservation-enforcer}.ts',
      'manager/task-rules/movable.ts',
      'manager/{task-rules/departure,placement/spread}.ts',
      'manager/volumes/{moves,leaving,standing}.ts',
    ],
    tests: [
      'unit/manager/{estimates/*,forecast,orchestrator/{optional-moves,loops,tasks}}',
      'unit/manager/volumes/*',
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
