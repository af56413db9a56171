/** The consent to repeat a service that has finished, and that was deployed to run only once. */

/** Returns the value of `--confirm`. The service remembers it, so it is needed only once. */
export const toRepeatConsent = (service: string): string => `repeat=${service}`

export function describeUnrepeated({ stack, service }: { readonly stack: string; readonly service: string }): string {
  const advice = `"essaim stack start ${stack} ${service}" runs it now, and lets later commands repeat it`
  return `${service} is skipped, because it has finished, and was deployed to run only once; ${advice}`
}
