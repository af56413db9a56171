/** The files that a client has uploaded for a release. */
import type { ReleaseInputs } from '../api-types/releases.ts'

/** Returns the digests of the build contexts and the mounted files. */
export function listUploadDigests(inputs: ReleaseInputs): readonly string[] {
  const builds = Object.values(inputs).flatMap(({ Build }) => (Build ? [Build, ...(Build.Bases ?? [])] : []))
  const named = builds.flatMap(({ Contexts = {} }) => Object.values(Contexts))
  const shipped = Object.values(inputs).flatMap(({ Shipped = [] }) => Shipped)
  return [...builds, ...named, ...shipped].flatMap((each) => ('Context' in each ? each.Context : []))
}
