/**
 * Parses what users write in flags and Compose files: ports, capabilities, image names and templates. Pure. The client
 * and the daemon share it, so that both accept the same texts.
 */
export {}
