/**
 * Reads from the store which services have HTTP routes (`http-services.ts`), and finds routes that conflict and ports
 * that bypass them. `src/shared/http-routes` parses the labels, and `src/ingress` serves the routes.
 */
export {}
