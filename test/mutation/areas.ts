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
    sources: [
      'manager/volumes/!(index|warnings|status|find|displaced|drivers|mount-drivers|origin).ts',
      'manager/task-rules/{departure,movable,revival,shutdown,start-first,supervision}.ts',
      'manager/orchestrator/slot/!(contract|invariants).ts',
      'manager/orchestrator/{global,reaper,replicated,scale,slot-input,supervision-loop,task-factory}.ts',
      'manager/orchestrator/optional-{moves,move-loop}.ts',
      'manager/placement/{filters,requirement}.ts',
      'manager/scheduler/{loop,volumes}.ts',
      'manager/control/volumes.ts',
      'worker/volumes/{gate,index,jobs,move,plan}.ts',
      'worker/tasks/start-gate.ts',
      'data/databases/{guard,restored-files}.ts',
      'data/replication/{driver,fences,holdings,leases,operators,receiver,sender,session,snapshot-store}.ts',
      'shared/volumes/{harmless-mounts,host-directories}.ts',
      'shared/replication/{arbiter,lease,member,review,takeover}.ts',
      'manager/replication/{groups,handlers}.ts',
      'manager/stacks/releases/planning/{choose-points,data,data-rollback,points,seeds,untracked,upgrades}.ts',
      'manager/stacks/releases/running/{copies,data-steps,point-steps,upgrades}.ts',
      'manager/stacks/runs/earlier-data.ts',
    ],
    tests: [
      'unit/manager/{volumes,replication,backup,estimates,placement}/*',
      'unit/manager/{control,orchestrator,scheduler}/!(large-services|linearizable|packing|slot-states)',
      'unit/manager/{forecast,node-shutdown,preview-expiry,upgrade-and-reboot}',
      'unit/manager/{allocator/replica-identity,automation/sleep-groups,dispatcher/hub}',
      'unit/manager/stacks/{earlier-data,start-guards,stop-limits,stops}',
      'unit/manager/stacks/releases/!(variables*|env-files)',
      'unit/worker/{ended-tasks,faults,runner,stopped-tasks,volume-*}',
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
