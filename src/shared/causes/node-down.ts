/**
 * Ends the error of a task whose container did not end by itself, but with its machine: by a power cut or a shutdown.
 * The exit code cannot tell that, because programs exit with 255 too.
 */
export const NODE_WENT_DOWN = 'its node went down'

/** The error of a container that the kernel has killed because its node, and not its own limit, was full. */
export const NODE_OUT_OF_MEMORY = 'the node has no memory left for containers'
