/** Effects of bind mounts. Nodes are given by their hostnames. */
import { HOST_DIRECTORIES_LABEL } from '../../volumes/host-directories.ts'
import { defineEffect } from '../definition.ts'

const SHARED_ADVICE = `if all nodes share these files, add ${HOST_DIRECTORIES_LABEL}=shared to deploy.labels`

export const HOST_DIRECTORY_EFFECTS = {
  'ambiguous-host-directory': defineEffect<{
    service: string
    paths: readonly string[]
    node: string
    nodesWithOtherFiles: readonly string[]
    silentNodes: readonly string[]
  }>({
    risk: 'wrong-files',
    when: 'several nodes may have different files in a host directory',
    id: ({ service }) => `host-directory:${service}`,
    describe: ({ service, paths, node, nodesWithOtherFiles, silentNodes }) => {
      const doubts = [
        ...nodesWithOtherFiles.map((other) => `${other} has other files there`),
        ...silentNodes.map((other) => `${other} has not said whether it has files there`),
      ]
      return (
        `${service} would use ${paths.join(', ')} of the node ${node}, but ${doubts.join(', and ')}. ` +
        'To choose another node, add a constraint'
      )
    },
  }),

  'empty-host-directory': defineEffect<{ service: string; path: string }>({
    risk: 'wrong-files',
    when: 'no node has a host directory that a service only reads',
    id: ({ service, path }) => `host-directory:${service}:${path}`,
    describe: ({ service, path }) =>
      `no node has ${path}, so ${service} would read an empty directory. If it needs files, correct the path`,
  }),

  'uncreatable-host-directory': defineEffect<{ service: string; path: string; node: string; obstacle: string }>({
    risk: 'unsafe-start',
    when: 'a host directory is missing, and an empty one must not take its place',
    id: () => 'host-directory',
    describe: ({ service, path, node, obstacle }) =>
      `service ${service}: the node ${node} does not have ${path}, and ${obstacle}`,
  }),

  'missing-host-directory': defineEffect<{ service: string; path: string; node: string | undefined }>({
    risk: 'interruption',
    describe: ({ service, path, node }) => {
      const reason = node === undefined ? `no node has ${path}` : `the node ${node} does not have ${path}`
      return `new tasks of ${service} cannot start, because ${reason}`
    },
  }),

  'scattered-host-directory': defineEffect<{ service: string; paths: readonly string[] }>({
    risk: 'weaker-protection',
    describe: ({ service, paths }) =>
      `${service} writes to ${paths.join(', ')} on several nodes; ` +
      `give it a constraint for one of them, or, ${SHARED_ADVICE}`,
  }),

  'tied-by-host-directory': defineEffect<{ service: string; node: string; paths: readonly string[] }>({
    risk: 'tied-to-node',
    describe: ({ service, node, paths }) =>
      `${service} stays on the node ${node}, because of ${paths.join(', ')}; ${SHARED_ADVICE}`,
  }),
}
