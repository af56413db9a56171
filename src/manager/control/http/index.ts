/** The handlers for the settings of the HTTP ingress, and its checks of services. */
export {}
