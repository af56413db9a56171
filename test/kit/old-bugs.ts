/** Bugs that Essaim once had. `--plant NAME` puts one back, to show that the simulator or the chaos test finds it. */
import type { SourceEdit } from './edited-source.ts'

export const OLD_BUGS: Readonly<Record<string, readonly SourceEdit[]>> = {
  /** A recovered manager demotes all other managers each time it becomes the leader. */
  'repeated-demotion': [{ file: 'src/manager/manager.ts', find: 'this.#mustDemoteOthers = false', put: '' }],
  /** A node does not notice a promotion that happened while it had no session. */
  'missed-promotion': [
    {
      file: 'src/worker/agent/agent.ts',
      find: 'if (welcome.node)',
      put: 'if (welcome.node && welcome.node.role !== welcome.node.spec?.desiredRole)',
    },
  ],
  /** An agent with a corrupt database never starts. */
  'corrupt-agent-database': [
    { file: 'src/worker/state/agent-store.ts', find: 'if (!this.#db.isCorruption(error)) throw', put: 'throw' },
  ],
  /** Only conmon reports the end of a container. */
  'unwatched-container': [
    { file: 'src/engine/lifecycle/end-watch.ts', find: 'this.#check(container)', put: 'continue' },
  ],
  /** A start that fails half-way, or a corrupt record, leaves the container's network behind. */
  'leaked-sandbox': [
    { file: 'src/engine/lifecycle/launcher.ts', find: 'await Promise.allSettled([network])', put: '' },
    {
      file: 'src/engine/lifecycle/recovery.ts',
      find: 'for (const id of listOrphans(context)) await removeOrphan(context, id)',
      put: '',
    },
  ],
}
