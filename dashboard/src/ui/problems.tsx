import { useState } from 'preact/hooks'
import { describeNewerImages } from '../../../src/shared/api-types/newer-images.ts'
import type { ClusterStatus, NodeDrain, Problem } from '../../../src/shared/api-types/status.ts'
import { href, useRoute } from '../app/router.ts'
import { useMay } from '../data/user.ts'
import { Words } from './command.tsx'
import { toTone } from './describe.ts'
import { formatSpan } from './format.ts'
import { Notice, useNow } from './state.tsx'

/** More would push the rest of the page out of sight. */
const FIRST_PROBLEMS = 5

/** Returns the text and the URL of the view that helps with a problem. */
function findHelp(
  { Kind, CauseCode, Subject: { Type, ID, Name } }: Problem,
  mayDeploy: boolean,
): readonly [string, string] | undefined {
  if (Type === 'service' && mayDeploy && CauseCode === 'out-of-memory')
    return ['Raise the limit', href('services', Name, { action: 'resources' })]
  if (Kind === 'crash-loop' || Kind === 'unhealthy' || Kind === 'job-failed')
    return ['Read the logs', href('services', Name, { tab: 'logs' })]
  if (Type === 'service') return ['Open the service', href('services', Name)]
  if (Type === 'stack') return ['Open the stack', href('stacks', Name)]
  if (Type === 'node') return ['Open the node', href('nodes', ID)]
  if (Type === 'volume') return ['Open the volume', href('volumes', ID)]
  if (Type === 'domain') return ['Open the routes', href('routes')]
  if (Type === 'user') return ['Open the keys', href('settings')]
  if (Type === 'alert') return ['Open the alerts', href('settings', '', { tab: 'alerts' })]
  if (['no-backup', 'backup', 'automation-paused'].includes(Kind))
    return ['Open the backups', href('settings', '', { tab: 'backups' })]
  return undefined
}

/** Shows a sentence of the API, with its quoted commands as code. */
export function Advice({ text }: { readonly text: string }) {
  return (
    <>{text.split(/"((?:essaim|docker) [^"]*)"/).map((part, index) => (index % 2 ? <Words text={part} /> : part))}</>
  )
}

export function DrainWaits({ drain }: { readonly drain: NodeDrain | undefined }) {
  return (
    <>
      {drain?.WaitsFor.map((wait) => (
        <p key={wait}>Waiting for {wait}.</p>
      ))}
    </>
  )
}

/** Shows the drains that are under way. */
export function Drains({ status }: { readonly status: ClusterStatus | undefined }) {
  if (status?.Drains === undefined) return null
  return (
    <div class="problems" role="status">
      {status.Drains.map((drain) => (
        <Notice key={drain.NodeID} tone="busy">
          <p>
            <strong>Node {drain.Node} is being drained.</strong>
          </p>
          <DrainWaits drain={drain} />
        </Notice>
      ))}
    </div>
  )
}

/** Shows the upgrade or reboot that is under way, or else the one that is due. */
export function Maintenance({ status }: { readonly status: ClusterStatus | undefined }) {
  const text = status?.Maintenance ?? status?.Reminder
  if (text === undefined) return null
  return (
    <div class="problems" role="status">
      <Notice tone={status?.Maintenance ? 'busy' : 'idle'}>
        <Advice text={text} />
      </Notice>
    </div>
  )
}

/** Mentions the newer images of one stack, or of all. */
export function NewerImages({
  status,
  stack,
}: {
  readonly status: ClusterStatus | undefined
  readonly stack?: string
}) {
  const shown = status?.NewerImages?.filter(({ Stack }) => stack === undefined || Stack === stack) ?? []
  const [first] = shown
  if (first === undefined) return null
  const names = shown.map(({ Stack }) => Stack).join(', ')
  const text =
    shown.length === 1 ? describeNewerImages(first) : `Newer images for ${names}. The page of each stack names them.`
  return (
    <div class="problems" role="status">
      <Notice tone="idle">
        <Advice text={text} />
      </Notice>
    </div>
  )
}

/** Shows problems of `useStatus`, each with its advice and a link to the view that helps. */
export function Problems({ problems }: { readonly problems: readonly Problem[] }) {
  const nowMs = useNow()
  const { page, name, params } = useRoute()
  const mayDeploy = useMay('deployer')
  const [limit, setLimit] = useState(FIRST_PROBLEMS)
  if (problems.length === 0) return null
  return (
    <ul class="problems" aria-label="Problems">
      {problems.slice(0, limit).map((problem) => {
        const [text, url] = findHelp(problem, mayDeploy) ?? []
        const isOpen = url === href(page, name, { tab: params['tab'] }) || (name !== '' && url === href(page, name))
        const link = url && !isOpen && (
          <a class="button" href={url}>
            {text}
          </a>
        )
        return (
          <li key={problem.ID}>
            <Notice tone={toTone(problem)} action={link}>
              <p>
                <span class="visually-hidden">{problem.Severity}: </span>
                <strong>{problem.Message}</strong>
              </p>
              <p class="muted">
                {problem.Subject.Type !== 'service' &&
                  problem.Services.length > 0 &&
                  `Affected: ${problem.Services.join(', ')}. `}
                <Advice text={problem.Advice} />
                {problem.Since && ` It began ${formatSpan(nowMs - Date.parse(problem.Since))} ago.`}
              </p>
            </Notice>
          </li>
        )
      })}
      {problems.length > limit && (
        <li>
          <button type="button" class="button quiet small" onClick={() => setLimit(Infinity)}>
            Show all {problems.length} problems
          </button>
        </li>
      )}
    </ul>
  )
}
