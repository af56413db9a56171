/** The options and addresses of overlay networks on which managers and nodes must agree. */
export {}
