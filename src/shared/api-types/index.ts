/**
 * The types of the Engine API's JSON, with one file for each subject. `routes/` declares the routes that Docker does
 * not have, for the server, its clients and the OpenAPI document.
 *
 * The client and the dashboard's page load these files, so they must stay free of the daemon's code.
 */
export {}
