/**
 * The cgroup files that pause a container: their names, and the meaning of their contents. Pure. Source: the kernel's
 * cgroup-v1/freezer-subsystem.rst and cgroup-v2.rst.
 */

/** `partly`: the freeze was requested, but some processes still run. */
export type FreezerState = 'none' | 'partly' | 'whole'

interface FreezerFiles {
  /** Selects the hierarchy that has the files. Version 2 has only one hierarchy, so any controller will do there. */
  readonly controller: string
  readonly request: string
  readonly state: string
  readonly values: { readonly frozen: string; readonly thawed: string }
}

export function freezerFiles(version: 1 | 2): FreezerFiles {
  if (version === 2)
    return {
      controller: 'memory',
      request: 'cgroup.freeze',
      state: 'cgroup.events',
      values: { frozen: '1', thawed: '0' },
    }
  return {
    controller: 'freezer',
    request: 'freezer.state',
    state: 'freezer.state',
    values: { frozen: 'FROZEN', thawed: 'THAWED' },
  }
}

/**
 * Returns the progress of a freeze.
 *
 * @param state text of the state file
 * @param request text of cgroup.freeze; used for version 2 only
 */
export function freezerState(version: 1 | 2, state: string, request: string): FreezerState {
  if (version === 1) return state.trim() === 'FROZEN' ? 'whole' : state.trim() === 'FREEZING' ? 'partly' : 'none'
  if (/^frozen 1$/m.test(state)) return 'whole'
  return request.trim() === '1' ? 'partly' : 'none'
}
