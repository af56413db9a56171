/**
 * The keys that a cluster cannot honour. A key that affects data, isolation or the application's behaviour is refused
 * with a suggested fix. A key that only tunes a container gets a warning.
 */
import type { Conversion } from './conversion.ts'
import { listed } from './merge.ts'
import { parseBool, parseLabels, parseText, tree, type Tree } from './values.ts'

/** Returns the advice for a value, or false if the value is fine. */
type Refusal = string | ((value: string) => string | false)

const REMOVE = 'remove this key'
const USE_CPUS = 'a service is limited by its number of CPUs; write cpus: 0.5 or similar instead'
const ofOtherService = (value: string): string | false =>
  /^(service|container):/.test(value) &&
  `tasks can be on different nodes, so they cannot share a namespace; ${REMOVE}, and reach the service by its name`
const unless =
  (usual: RegExp, advice: string): Refusal =>
  (value) =>
    !usual.test(value) && advice

const REFUSED: Readonly<Record<string, Refusal>> = {
  blkio_config: `a service has no limits for disks; ${REMOVE}`,
  cgroup: unless(/^private$/, `a task has its own cgroup namespace; ${REMOVE}`),
  cgroupns_mode: unless(/^private$/, `a task has its own cgroup namespace; ${REMOVE}`),
  cgroup_parent: `the node chooses the cgroup of a task; ${REMOVE}, and set limits with cpus and mem_limit`,
  cpu_quota: USE_CPUS,
  cpuset: USE_CPUS,
  device_cgroup_rules: 'list the devices under devices instead',
  external_links: `${REMOVE}, and join the network of the other service with external: true`,
  ipc: ofOtherService,
  mac_address: `each task gets its own address; ${REMOVE}`,
  models: `the cluster runs no models; ${REMOVE}, and run the model's server as a service`,
  network_mode: (value) =>
    ofOtherService(value) || (!/^(host|none|bridge|default)$/.test(value) && 'list the network under networks instead'),
  pid: ofOtherService,
  platform: unless(/^linux(\/|$)/, 'nodes run only Linux containers; use an image for Linux, and write its platform'),
  post_start: 'nothing is run inside a task after its start; move the command to pre_start, or into the entrypoint',
  pre_stop: `nothing is run inside a task before it stops; ${REMOVE}, and do the work when the stop signal arrives`,
  provider: 'providers are programs on your machine; create the resource yourself, and remove this service',
  runtime: (value) =>
    value === 'nvidia'
      ? 'write gpus: all instead'
      : !/^(runc|crun|io\.containerd\.runc\.v2)$/.test(value) && `the node chooses the runtime; ${REMOVE}`,
  storage_opt: `a task's file system has no options; ${REMOVE}`,
  use_api_socket: unless(/^false$/, 'mount /var/run/docker.sock under volumes instead'),
  userns_mode: unless(/^host$/, `the cluster chooses the user namespace; ${REMOVE}, and set user`),
  uts: `a task has its own host name; write hostname: "{{.Node.Hostname}}" instead`,
  volume_driver: 'set driver for each volume under the top-level volumes instead',
  volumes_from: 'tasks can be on different nodes; list the same named volumes under volumes of both services instead',
}

const FIXED_ADDRESS = `each task gets its own address; ${REMOVE}, and reach the service by its name or a published port`
const REFUSED_IN_NETWORK: Readonly<Record<string, Refusal>> = {
  ipv4_address: FIXED_ADDRESS,
  ipv6_address: FIXED_ADDRESS,
  link_local_ips: FIXED_ADDRESS,
  mac_address: FIXED_ADDRESS,
}

const RESERVE = 'move it to deploy.resources.reservations'
const REFUSED_IN_LIMITS = { devices: RESERVE, generic_resources: RESERVE }
const REFUSED_IN_RESERVATIONS = { pids: 'move it to deploy.resources.limits' }
/** A label such as `essaim.volume.move` decides what happens to the data. */
const REFUSED_IN_VOLUME = { labels: 'move them to the volume under the top-level volumes' }

const PUSH_INSTEAD = `${REMOVE}, or push the image to a registry and replace build by image`
const REFUSED_IN_BUILD: Readonly<Record<string, Refusal>> = {
  entitlements: `a build gets no privileges; ${PUSH_INSTEAD}`,
  network: unless(/^(default|none)$/, `a build has its own network; ${REMOVE}`),
  no_cache_filter: 'write no_cache: true instead',
  privileged: unless(/^false$/, `a build gets no privileges; ${PUSH_INSTEAD}`),
  ssh: 'the cluster cannot reach your SSH agent; pass a key under secrets instead',
}

const IGNORED = `annotations cpu_count cpu_percent cpu_period cpu_rt_period cpu_rt_runtime cpu_shares domainname
  mem_swappiness memswap_limit oom_kill_disable pull_refresh_after`.split(/\s+/)
const IGNORED_IN_NETWORK = ['gw_priority', 'interface_name', 'priority']
const IGNORED_IN_BUILD = ['cache_from', 'cache_to', 'isolation', 'provenance', 'sbom', 'tags', 'ulimits']

/** Labels that the cluster reads from a service only. Under `labels`, a backup would silently not happen. */
export const SERVICE_LABEL = /^essaim\.(backup|scale|schedule|update|volume)(\.|$)/

function check(
  { refuse, warn }: Conversion,
  place: string,
  settings: Tree,
  [refused, ignored]: readonly [Readonly<Record<string, Refusal>>, readonly string[]],
): void {
  for (const [key, value] of Object.entries(settings)) {
    if (value === '' || listed(value).length === 0) continue
    const refusal = refused[key]
    const advice = typeof refusal === 'function' ? refusal(parseText(value) ?? '') : refusal
    if (typeof advice === 'string') refuse(`${place}.${key}`, advice)
    else if (ignored.includes(key)) warn(`${place}.${key}`, 'has no effect in a cluster')
  }
}

export function checkService(conversion: Conversion, name: string, service: Tree): void {
  const place = `services.${name}`
  check(conversion, place, service, [REFUSED, IGNORED])
  for (const [network, settings] of Object.entries(tree(service['networks'])))
    check(conversion, `${place}.networks.${network}`, tree(settings), [REFUSED_IN_NETWORK, IGNORED_IN_NETWORK])
  const { limits, reservations } = tree(tree(service['deploy'])['resources'])
  check(conversion, `${place}.deploy.resources.limits`, tree(limits), [REFUSED_IN_LIMITS, []])
  check(conversion, `${place}.deploy.resources.reservations`, tree(reservations), [REFUSED_IN_RESERVATIONS, []])
  for (const [index, mount] of listed(service['volumes']).entries())
    check(conversion, `${place}.volumes[${index}].volume`, tree(tree(mount)['volume']), [REFUSED_IN_VOLUME, []])
  for (const [index, step] of listed(service['pre_start']).entries()) {
    if (parseBool(tree(step)['per_replica']) === true)
      conversion.refuse(
        `${place}.pre_start[${index}].per_replica`,
        `a step runs once for the whole service; ${REMOVE}, or move the command into the entrypoint`,
      )
  }
  const misplaced = Object.keys(parseLabels(service['labels'])).find(
    (key) => SERVICE_LABEL.test(key) && !(key in parseLabels(tree(service['deploy'])['labels'])),
  )
  if (misplaced !== undefined)
    conversion.refuse(`${place}.labels`, `${misplaced} has no effect on a container; move it to deploy.labels`)
}

export function checkBuild(conversion: Conversion, place: string, build: Tree): void {
  check(conversion, place, build, [REFUSED_IN_BUILD, IGNORED_IN_BUILD])
}
