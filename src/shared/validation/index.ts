/**
 * The checks of services, networks, secrets and configs that need no other object. Pure.
 *
 * The control API runs them before it stores a spec, and `compose config -q` runs them without a cluster.
 */
export { checkLabelValues } from './labels.ts'
export { validateNetworkSpec } from './network.ts'
export { validateConfigSpec, validateSecretSpec } from './payloads.ts'
export { checkSpecLimits } from './service-limits.ts'
export { validateServiceSpec } from './service.ts'
