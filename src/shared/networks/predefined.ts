/** Marks networks of the nodes (bridge, host) that services can use. Users cannot set this label. */
export const PREDEFINED_LABEL = 'com.docker.swarm.predefined'
