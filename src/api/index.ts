/**
 * Docker's Engine REST API, and Essaim's additions to it.
 *
 * `server.ts` finds the route of a request, and `versions/` converts between the API's versions. A file in `routes/`
 * serves one subject. It calls the engine for this node's containers, and the manager for the cluster's objects.
 * `convert/` translates between JSON and stored objects, and `fields/` accounts for each field of Docker's requests.
 *
 * `src/daemon/serve-api` composes the routes. See "Add a route" in HACKING.md.
 */
export {}
