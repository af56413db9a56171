/**
 * Caches compiled seccomp filters. crun compiles a container's profile at each start, which takes a quarter of its CPU
 * time, and leaves the filter in its state directory. The next container with the same profile reuses that filter.
 *
 * crun accepts a filter in the annotation `run.oci.seccomp_bpf_data` in place of the profile. The spec then has a
 * profile that allows nothing. A runtime that ignores the annotation therefore fails to start the container instead of
 * starting it without a filter.
 */
import { readBytesIfPresent } from '../../shared/base/read-state.ts'
import type { OciSeccomp, OciSpec } from '../oci/runtime-spec.ts'

const FILTER = 'run.oci.seccomp_bpf_data'
/** Prefix of the annotations with which users change how crun makes the filter. The cache ignores such containers. */
const USER_ANNOTATIONS = 'run.oci.seccomp'
/** Profiles differ by capabilities and by what users supply. Beyond this number, the oldest filter is dropped. */
const FILTER_LIMIT = 64

export class SeccompFilters {
  /** Maps the JSON of a profile to its filter in base64. */
  readonly #known = new Map<string, string>()

  /**
   * Returns the spec with a cached filter in place of its profile. Returns the spec unchanged when no filter is cached.
   */
  apply(spec: OciSpec): OciSpec {
    const profile = sharedProfile(spec)
    const filter = profile && this.#known.get(JSON.stringify(profile))
    if (profile === undefined || filter === undefined) return spec
    return {
      ...spec,
      annotations: { ...spec.annotations, [FILTER]: filter },
      linux: { ...spec.linux, seccomp: denyAll(profile) },
    }
  }

  /**
   * Stores the filter that crun compiled for this spec.
   *
   * @param spec the spec that crun received. It is ignored when it already had a cached filter.
   * @param file the filter's file in crun's state directory
   */
  learn(spec: OciSpec, file: string): void {
    const profile = sharedProfile(spec)
    if (profile === undefined) return
    const key = JSON.stringify(profile)
    if (this.#known.has(key)) return
    // The runtime may be built without seccomp, or store the filter elsewhere.
    const filter = readBytesIfPresent(file)
    if (filter === undefined || filter.length === 0) return
    if (this.#known.size >= FILTER_LIMIT) for (const oldest of this.#known.keys()) if (this.#known.delete(oldest)) break
    this.#known.set(key, filter.toString('base64'))
  }
}

/** Returns the profile, or undefined when annotations also influence the filter. */
function sharedProfile({ annotations, linux }: OciSpec): OciSeccomp | undefined {
  return Object.keys(annotations ?? {}).some((name) => name.startsWith(USER_ANNOTATIONS)) ? undefined : linux.seccomp
}

/**
 * Returns a profile that allows nothing. It keeps the flags, because they apply when the filter is loaded and are not
 * part of it.
 */
function denyAll({ flags }: OciSeccomp): OciSeccomp {
  return { defaultAction: 'SCMP_ACT_ERRNO', ...(flags === undefined ? {} : { flags }), syscalls: [] }
}
