/** Finds the keys, passkeys and certificates of nodes that expire without a person's help. */
import { NodeRole, type Node } from '../../../proto/gen/objects.ts'
import { KEY_WARNING_MS } from '../api-types/keys.ts'
import { parseCertificates } from '../base/certificate-chain.ts'
import { formatRfc3339 } from '../base/units.ts'
import type { CheckedKey, StatusFacts } from './facts.ts'
import { CLUSTER, createFinding, type ProblemFinding } from './finding.ts'

/** The alert must not end as if all were well at the moment when the key stops working. */
const EXPIRED_MS = 7 * 24 * 3_600_000

/** A rotation waits for all nodes, and some may be off for weeks. */
const ROOT_WARNING_MS = 90 * 24 * 3_600_000

const formatDay = (dateMs: number): string => formatRfc3339(dateMs).slice(0, 10)
const readExpiryMs = (pem = ''): number => parseCertificates(pem)[0]?.validToDate.getTime() ?? Infinity

/** Returns undefined unless the node is a worker that was off until its certificate expired. */
export function explainExpiry({ dateMs }: StatusFacts, { role, certificate, status }: Node) {
  const expiryMs = readExpiryMs(certificate?.certificatePem)
  if (role === NodeRole.MANAGER || expiryMs > dateMs) return undefined
  return {
    reason: `its certificate has expired on ${formatDay(expiryMs)}`,
    remedy: `Start it, and run "essaim node add root@${status?.address ?? ''}", which keeps its volumes`,
  }
}

/** Essaim's own root lasts 20 years, but one that the user has supplied may not. */
export function findRootProblems({ rootCaPem, dateMs }: StatusFacts): readonly ProblemFinding[] {
  const expiryMs = readExpiryMs(rootCaPem)
  if (expiryMs - dateMs > ROOT_WARNING_MS) return []
  return [
    createFinding('key-expiry', 'root-ca', {
      subject: CLUSTER,
      message: `The cluster's root certificate expires on ${formatDay(expiryMs)}, and its nodes then lose their connections`,
      advice: 'Run "essaim swarm ca --rotate"',
    }),
  ]
}

export function findKeyProblems({ keys = [], dateMs }: StatusFacts): readonly ProblemFinding[] {
  const isNear = ({ notAfterMs }: CheckedKey): boolean =>
    notAfterMs - dateMs <= KEY_WARNING_MS && dateMs - notAfterMs <= EXPIRED_MS
  // One for each user, who could otherwise fill the alerts with keys of its own.
  return [...Map.groupBy(keys.filter(isNear), ({ userId }) => userId).values()].map((own) => {
    const key = own.reduce((a, b) => (a.notAfterMs <= b.notAfterMs ? a : b))
    const { id, userId, userName, notAfterMs, lastDateMs } = key
    const date = formatDay(notAfterMs)
    const hasExpired = notAfterMs <= dateMs
    const remedy =
      !hasExpired && lastDateMs > notAfterMs
        ? 'Run "essaim key renew" on the machine that has it'
        : `An admin makes a new one with "essaim user link ${userName}"`
    return createFinding('key-expiry', `user/${userName}`, {
      subject: { type: 'user', id: userId, name: userName, stack: '' },
      message: `The ${key.kind} ${key.name || id} of user ${userName} ${hasExpired ? 'has expired' : 'expires'} on ${date}`,
      advice: `${remedy}; "essaim key rm ${id}" removes one that is not needed`,
    })
  })
}
