/** Says in plain words why a task has failed. */

/** A shell reports a signal as 128 plus its number. */
const EXIT_CAUSES: Readonly<Record<string, string>> = {
  126: 'the command cannot be executed',
  127: 'command not found',
  134: 'aborted',
  137: 'killed',
  139: 'segmentation fault',
  143: 'terminated',
}

/** Rewords Swarm's texts, which scripts expect in `service ps`. */
export function formatTaskError(error: string): string {
  return error
    .replace(/^task: non-zero exit \(\d+\): dockerexec: unhealthy container/, 'its health check failed')
    .replace(/^killed: out of memory/, 'it ran out of memory')
    .replace(/^task: non-zero exit \((\d+)\)/, (_all, status: string) => {
      const cause = EXIT_CAUSES[status]
      return `it exited with status ${status}${cause === undefined ? '' : ` (${cause})`}`
    })
    .replace(/^task: /, '')
    .replace('dockerexec: unhealthy container', 'its health check failed')
}
