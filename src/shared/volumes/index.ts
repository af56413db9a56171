/**
 * The limits, names and notices of volumes and mounts on which the client, the managers and the nodes must agree. Pure.
 */
export {}
