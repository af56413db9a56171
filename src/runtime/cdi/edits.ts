/** Applies the edits of CDI files to an OCI spec. Pure. */
import type { OciDevice, OciDeviceRule, OciHook, OciMount, OciSpec, OciUser } from '../oci/runtime-spec.ts'
import type { HostDevice } from '../spec/index.ts'
import { inMountOrder } from '../spec/mounts.ts'
import type { ContainerEdits, DeviceMount, DeviceNode } from './spec-file.ts'

/** Returns the host's device node at a path, or throws. */
type FindDevice = (path: string) => HostDevice

const HOOK_PATH = 'PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin'
const PERMISSION_BITS = 0o777
const DEFAULT_MODE = 0o666

/** Returns the spec with the edits. A variable, mount or device node replaces one with the same name or path. */
export function applyEdits(spec: OciSpec, edits: readonly ContainerEdits[], find: FindDevice): OciSpec {
  if (edits.length === 0) return spec
  const { process, linux } = spec
  const nodes = edits.flatMap((each) => each.deviceNodes ?? []).map((node) => grant(node, process.user, find))
  const env = [...process.env, ...edits.flatMap((each) => each.env ?? [])]
  const mounts = [...spec.mounts, ...edits.flatMap((each) => each.mounts ?? []).map(toMount)]
  // The specification excludes the group of root.
  const gids = edits.flatMap((each) => each.additionalGids ?? []).filter((gid) => gid !== 0)
  const hooks = { ...spec.hooks }
  for (const { hookName, ...hook } of edits.flatMap((each) => each.hooks ?? []))
    hooks[hookName] = [...(hooks[hookName] ?? []), hookName === 'startContainer' ? hook : isolate(hook)]
  return {
    ...spec,
    process: {
      ...process,
      env: lastOfEach(env, (entry) => entry.split('=', 1)[0]),
      user: { ...process.user, additionalGids: [...new Set([...(process.user.additionalGids ?? []), ...gids])] },
    },
    mounts: inMountOrder(lastOfEach(mounts, ({ destination }) => destination)),
    hooks,
    linux: {
      ...linux,
      devices: lastOfEach([...(linux.devices ?? []), ...nodes.map(({ device }) => device)], ({ path }) => path),
      resources: {
        ...linux.resources,
        devices: [...(linux.resources.devices ?? []), ...nodes.flatMap(({ rules }) => rules)],
      },
    },
  }
}

/**
 * Makes a hook that runs on the host independent of the container. runc would start it in the container's root
 * directory, and with the container's variables if it has none of its own. An image could then run its code on the host
 * with `LD_PRELOAD` (CVE-2025-23266). Only `startContainer` hooks run inside the container.
 */
function isolate({ path, args: [name = path, ...args] = [], env = [], ...rest }: OciHook): OciHook {
  // The hook's variables apply only after the directory has changed. bash is there to pass on the hook's `args[0]`.
  const clean = ['env', '--chdir=/', '--ignore-environment', '--', HOOK_PATH, ...env]
  const named = ['/bin/bash', '--norc', '-c', 'exec -a "$0" "$@"', name, path]
  return { ...rest, path: '/usr/bin/env', args: [...clean, ...named, ...args], env: [HOOK_PATH] }
}

function lastOfEach<T>(items: readonly T[], keyOf: (item: T) => unknown): readonly T[] {
  return [...new Map(items.map((item) => [keyOf(item), item])).values()]
}

function toMount({ hostPath, containerPath, type = 'bind', options = ['bind'] }: DeviceMount): OciMount {
  return { source: hostPath, destination: containerPath, type, options }
}

/** Returns a device node and the cgroup rules that allow its use. By default, it belongs to the container's user. */
function grant(
  node: DeviceNode,
  user: OciUser,
  find: FindDevice,
): { readonly device: OciDevice; readonly rules: readonly OciDeviceRule[] } {
  const isComplete = node.type === 'p' || (node.type !== undefined && node.major !== undefined)
  const host = isComplete ? {} : find(node.hostPath ?? node.path)
  const { type = 'c', major = 0, minor = 0, fileMode = DEFAULT_MODE } = { ...host, ...node }
  const { path, uid = user.uid, gid = user.gid, permissions } = node
  return {
    device: { path, type, major, minor, fileMode: fileMode & PERMISSION_BITS, uid, gid },
    rules:
      type === 'p' || permissions === 'none' ? [] : [{ allow: true, type, major, minor, access: permissions || 'rwm' }],
  }
}
