/**
 * Exports the used parts of prom-client. The module is loaded only if metrics are enabled.
 *
 * It is needed because a bundled CommonJS package has no named exports if it is imported dynamically.
 */
export { collectDefaultMetrics, Counter, Gauge, Histogram, Registry } from 'prom-client'
