/**
 * Provides the certificates for HTTPS routes. They are ordered from an authority with ACME (RFC 8555), or users supply
 * them as secrets.
 *
 * `desired-names.ts` finds the names that need a certificate, `plan.ts` decides what to do about them, `orders.ts` does
 * it, and `loop.ts` joins the three on the leader. `served.ts` tells the dispatcher and the user what exists.
 *
 * Guarantees:
 * - Each name has its own certificate. A wrong DNS record of one name does not delay the others.
 * - Keys, open orders and backoffs are in the store. A new leader continues an order, and waits as long as the old one
 *   would have.
 * - A certificate is served until its successor is stored.
 */
export { createAcmeLoop } from './loop.ts'
export { validateOwnCertificate } from './own.ts'
export { certificateStates, keepCertificates, pendingChallenges, servedCertificates } from './served.ts'
export { secretsUsedBy, validateAcmeSettings } from './settings.ts'
export { isDomain, isWildcard } from '../../shared/syntax/domains.ts'
