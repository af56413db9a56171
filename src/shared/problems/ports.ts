/** Describes published ports that probably should not be public, and those that a service does not get. */
import { PUBLIC_PORTS_LABEL } from '../base/stack-labels.ts'
import type { ExposedPort, StatusFacts, TakenPort } from './facts.ts'
import { createFinding, toServiceSubject, type ProblemFinding } from './finding.ts'

/** Returns what the port does, as a clause whose subject is the port. */
export function describeExposure({ service, router }: ExposedPort): string {
  const { name } = toServiceSubject(service)
  return router === undefined
    ? `opens the database ${name} to other machines, even with "ufw deny"`
    : `lets other machines reach ${name} without the login of its route ${router}, even with "ufw deny"`
}

export function findPortProblems({ exposedPorts = [] }: StatusFacts): readonly ProblemFinding[] {
  return exposedPorts.map((exposed) => {
    const { service, port, name, safe } = exposed
    const subject = toServiceSubject(service)
    const label = `${PUBLIC_PORTS_LABEL}=${port.targetPort}`
    const acceptance =
      subject.stack === ''
        ? `run "essaim service update --label-add ${label} ${subject.name}"`
        : `add ${label} to the service's deploy.labels`
    return createFinding('port-exposed', `exposed/${service.id}/${name}`, {
      subject,
      message: `Port ${name} ${describeExposure(exposed)}`,
      advice: `Remove it, or publish it as ${safe}. If it is meant to be public, ${acceptance}`,
    })
  })
}

const PORT_HOLDERS: Readonly<Record<TakenPort['holder']['kind'], { readonly who: string; readonly remedy: string }>> = {
  service: { who: 'another service', remedy: 'remove this one from the other service' },
  'old-task': { who: 'an old task of another service', remedy: 'finish the update of the other service' },
  proxy: { who: 'the HTTP ingress', remedy: 'run "essaim http disable"' },
}

/** Only admins get the detail, because the holder may belong to another stack. */
export function toTakenPortProblem({ service, name, holder }: TakenPort): ProblemFinding {
  const subject = toServiceSubject(service)
  const { who, remedy } = PORT_HOLDERS[holder.kind]
  return createFinding('port-taken', `port/${service.id}`, {
    critical: true,
    subject,
    message: `Service ${subject.name} waits for its port ${name}, because ${who} has it`,
    detail: holder.kind === 'proxy' ? '' : toServiceSubject(holder.service).name,
    advice: `Publish another port, or ${remedy}; ${subject.name} then gets it immediately`,
  })
}
