/** The routes for the settings, the routes and the traffic of the HTTP ingress. */
export {}
