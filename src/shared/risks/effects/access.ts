/** Effects on who can reach a stack, on what the stack can reach, and on other stacks. */
import { defineEffect } from '../definition.ts'

/** A range of ports can have thousands. */
const MAX_LISTED_OPENINGS = 20

/** Replaces the end of a long list of ports or domains with its length. */
export function shortenOpenings(openings: readonly string[]): readonly string[] {
  const omitted = openings.length - MAX_LISTED_OPENINGS
  return omitted > 0 ? [...openings.slice(0, MAX_LISTED_OPENINGS), `${omitted} more`] : openings
}

export const ACCESS_EFFECTS = {
  /** `safeForm` is what to write under `ports` instead. A rollback has none, because it reads no file. */
  'exposed-port': defineEffect<{
    service: string
    ports: readonly string[]
    consequence: string
    safeForm: string | undefined
  }>({
    risk: 'exposure',
    when: 'a new port opens a database or bypasses a login, also in a manual rollback',
    id: ({ service }) => `exposed-port:${service}`,
    consentCovers: ({ ports }) => ports,
    describe: ({ ports, consequence, safeForm }) => {
      const problem = `publishing ${shortenOpenings(ports).join(', ')} ${consequence}`
      if (safeForm === undefined) return problem
      return `${problem}. Services of the stack need no published port; for programs on the nodes, write ${safeForm}`
    },
  }),

  socket: defineEffect<{ service: string; path: string }>({
    risk: 'exposure',
    when: "a service that mounts `docker.sock`, or a directory such as `/run` or `/`, gets [Essaim's socket](compose.md#keys-for-a-single-machine)",
    id: ({ service }) => `socket:${service}`,
    describe: ({ service, path }) =>
      `${service} would get Essaim's socket through ${path}. That makes it root on the cluster, also with :ro`,
  }),

  'all-volumes': defineEffect<{ service: string }>({
    risk: 'exposure',
    when: 'a service without the socket mounts [`/var/lib/docker/volumes`](compatibility.md#mounts-of-dockers-data-root)',
    id: ({ service }) => `all-volumes:${service}`,
    describe: ({ service }) =>
      `${service} would get the volumes of all stacks on its node through /var/lib/docker/volumes. ` +
      "They are Essaim's only if the node has the package essaim-docker, and no such directory",
  }),

  'socket-of-one-node': defineEffect<{ service: string }>({
    risk: 'interruption',
    describe: ({ service }) =>
      `${service} sees only the containers of its own node, unless it reads services from a manager`,
  }),

  'tied-by-socket': defineEffect<{ stack: string; node: string }>({
    risk: 'tied-to-node',
    describe: ({ stack, node }) =>
      `${stack} stays on the node ${node}, because Docker's socket shows only the containers of one node; ` +
      'to move it, drain that node and deploy again',
  }),

  'trust-node': defineEffect<{ service: string; volume: string; volumeId: string; problem: string }>({
    risk: 'exposure',
    when: "an admin's release uses a volume from a node that the service's constraints exclude",
    id: ({ volume }) => `trust-node:${volume}`,
    describe: ({ service, volumeId, problem }) =>
      `${problem}. ${service} would use these files. ` +
      `To start without them, run "essaim volume rm --force ${volumeId}"`,
  }),

  'untrusted-volume': defineEffect<{ problem: string; advice: string }>({
    risk: 'broken-isolation',
    when: "a deployer's release uses a volume from a node that the service's constraints exclude",
    describe: ({ problem, advice }) => `${problem}; ${advice}`,
  }),

  'taken-network-name': defineEffect<{ stack: string; owner: string; network: string; newName: string }>({
    risk: 'outage',
    when: "an admin's release takes a name or a port from a delegated stack",
    id: ({ network }) => `take-from:${network}`,
    describe: ({ stack, owner, network, newName }) =>
      `the network ${network} of the stack ${owner} has the name that ${stack} needs. ` +
      `It would be renamed to ${newName} immediately`,
  }),

  'taken-service-name': defineEffect<{ stack: string; owner: string; service: string }>({
    risk: 'outage',
    when: "an admin's release takes a name or a port from a delegated stack",
    id: ({ service }) => `take-from:${service}`,
    describe: ({ stack, owner, service }) =>
      `the service ${service} of the stack ${owner} has the name that ${stack} needs. ` +
      'It would be removed immediately, even if this release fails',
  }),

  'taken-port': defineEffect<{ stack: string; owner: string; service: string; ports: readonly number[] }>({
    risk: 'outage',
    when: "an admin's release takes a name or a port from a delegated stack",
    id: ({ service }) => `take-from:${service}`,
    describe: ({ stack, owner, service, ports }) =>
      `the service ${service} of the stack ${owner} has the port ${ports.join(', ')} that ${stack} needs. ` +
      'It would lose it immediately, even if this release fails',
  }),

  'host-user-ids': defineEffect<{ service: string; hostUse: string }>({
    risk: 'weaker-protection',
    describe: ({ service, hostUse }) => `${service} keeps the host's user ids, because it ${hostUse}`,
  }),

  'possible-host-user-ids': defineEffect<{ service: string; volume: string }>({
    risk: 'weaker-protection',
    describe: ({ service, volume }) =>
      `${service} keeps the host's user ids if its external volume ${volume} has a device or a plugin`,
  }),

  'blocked-node-ports': defineEffect<{ stack: string; service: string; isPreview: boolean }>({
    risk: 'interruption',
    describe: ({ stack, service, isPreview }) => {
      const problem = `${service} reaches only published ports at host-gateway`
      if (isPreview) return problem
      return `${problem}; an admin can open the others with "essaim stack grant ${stack} --reach node-ports"`
    },
  }),
}
