/**
 * Parses what users write in flags and Compose files: ports, image names, dates, constraints and templates. Pure. The
 * client, the daemons and the dashboard share it, so that all accept the same texts.
 */
export {}
