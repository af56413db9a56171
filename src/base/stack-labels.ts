/** The labels that say which application an object belongs to. */

export const STACK_LABEL = 'com.docker.stack.namespace'
const COMPOSE_LABEL = 'com.docker.compose.project'

/** Returns the name of an object's stack or Compose project, or ''. */
export function stackOf(labels: Readonly<Record<string, string>> | undefined): string {
  return labels?.[STACK_LABEL] ?? labels?.[COMPOSE_LABEL] ?? ''
}
