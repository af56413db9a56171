/** Names a project's services in the cluster, also those that a release does not convert. */
import type { ComposeFile } from './load.ts'
import { withoutDots } from './names.ts'
import { PATCH_KEY } from './spec-patch.ts'

/** Returns the name in the cluster for a service of the file. An exported file may set its own. */
export function toClusterName({ project }: ComposeFile, stack: string, name: string): string {
  const key = withoutDots(name)
  return String(project.services.get(key)?.[PATCH_KEY]?.['Name'] ?? `${stack}_${key}`)
}
