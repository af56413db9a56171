/** Effects on a stack's services and their tasks, and on the objects that its file no longer has. */
import { formatSize } from '../../base/units.ts'
import { SKIP_TRAFFIC_CHECK, START_STOPPED } from '../../releases/choices.ts'
import { describeUnrepeated } from '../../releases/repeats.ts'
import { defineEffect, defineQuotedEffect } from '../definition.ts'

export const SERVICE_EFFECTS = {
  'used-service': defineEffect<{ service: string; client: string }>({
    risk: 'outage',
    when: '`--prune` removes a server that an unchanged service uses',
    id: ({ service }) => `used-service:${service}`,
    describe: ({ service, client }) => `${service} would be removed, but ${client} connects to it, and does not change`,
  }),

  'start-stopped': defineEffect<{ services: readonly string[] }>({
    risk: 'unwanted-start',
    when: 'a service has [stopped replicas](../guides/stop.md)',
    standingConsent: () => START_STOPPED,
    describe: ({ services }) => `the release would start the stopped replicas of ${services.join(', ')}`,
  }),

  unrepeated: defineEffect<{ stack: string; service: string }>({
    risk: 'not-applied',
    describe: describeUnrepeated,
  }),

  leftover: defineEffect<{ type: string; name: string; isNeeded?: boolean | undefined }>({
    risk: 'not-applied',
    describe: ({ type, name, isNeeded }) => {
      const condition = isNeeded === true ? ' once no service and no rollback needs it' : ''
      return `${type} ${name} is not in the file; --prune removes it${condition}`
    },
  }),

  'unchanged-dependency': defineEffect<{ service: string }>({
    risk: 'not-applied',
    describe: ({ service }) => `${service} keeps running with its earlier image; "essaim compose up" changes that`,
  }),

  'no-suitable-node': defineEffect<{ service: string }>({
    risk: 'interruption',
    describe: ({ service }) => `no node meets the constraints of ${service}, so its tasks cannot start`,
  }),

  'paused-node': defineEffect<{ service: string; node: string }>({
    risk: 'not-applied',
    describe: ({ service, node }) => `${service} gets no new task on the node ${node} while that is paused`,
  }),

  'failing-service': defineEffect<{ service: string; servingOrDone: number; desired: number }>({
    risk: 'interruption',
    describe: ({ service, servingOrDone, desired }) =>
      `service ${service} is unchanged, but only ${servingOrDone} of its ${desired} tasks run`,
  }),

  'skipped-traffic-check': defineEffect<object>({
    risk: 'less-careful-update',
    describe: () => `--${SKIP_TRAFFIC_CHECK}: only the health of the tasks is checked, not their responses`,
  }),

  /** No node has the memory to run the old and the new task side by side. */
  'memory-shortage': defineEffect<{ service: string; neededBytes: number }>({
    risk: 'less-careful-update',
    describe: ({ service, neededBytes }) =>
      `${service} stops each task before it starts the new one, because no suitable node has ` +
      `${formatSize(neededBytes)} of memory for a second task; requests through a route wait meanwhile`,
  }),

  /** A warning that `service create` or `service update` would give for the same spec. */
  'service-warning': defineQuotedEffect('side-effect'),

  /** essaimd has found something while it asked registries and nodes about the request, such as a newer image. */
  'request-warning': defineQuotedEffect('not-applied'),
}
