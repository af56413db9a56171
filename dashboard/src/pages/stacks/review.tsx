/** The dialog that shows what a deployment would change, and then makes it. */
import { useEffect, useMemo, useState } from 'preact/hooks'
import { deployStack } from '../../../../src/cli/stack/deploy.ts'
import { diffStack, type StackChange } from '../../../../src/cli/stack/diff.ts'
import { href, navigate } from '../../app/router.ts'
import type { Live } from '../../data/live.ts'
import { ActionDialog, formatList, Loaded, Notice } from '../../ui/index.ts'
import { createSession, FILE_NAME, findEmptyVariables, toDeployment, type Draft } from './draft.ts'

interface Review {
  readonly changes: readonly StackChange[]
  readonly warnings: readonly string[]
}

async function review(draft: Draft, signal: AbortSignal): Promise<Review> {
  const deployment = toDeployment(draft)
  const warnings = [...findEmptyVariables(draft), ...deployment.stack.warnings]
  const warn = (line: string): void => void warnings.push(line.replace('--prune', '“Remove what is not in the file”'))
  return { changes: await diffStack(createSession({ say: warn, warn }, signal), deployment), warnings }
}

export function ReviewDialog({ draft, onDeployed }: { readonly draft: Draft; readonly onDeployed: () => void }) {
  const [live, setLive] = useState<Live<Review>>({})
  const [step, setStep] = useState('')
  const closing = useMemo(() => new AbortController(), [])
  useEffect(() => {
    review(draft, closing.signal).then(
      (data) => setLive({ data }),
      (error: unknown) => setLive({ error: error as Error }),
    )
    return () =>
      closing.abort(
        new Error('the deployment was cancelled while it waited for a service; deploy again to complete it'),
      )
  }, [])
  const deploy = async (): Promise<string> => {
    const data = await review(draft, closing.signal)
    if (JSON.stringify(data.changes) !== JSON.stringify(live.data?.changes)) {
      setLive({ data })
      throw new Error(
        'The stack or an image has changed since you opened this list. Nothing was deployed; check the list again.',
      )
    }
    const warnings: string[] = []
    await deployStack(
      createSession({ say: setStep, warn: (line) => warnings.push(line) }, closing.signal),
      toDeployment(draft),
    )
    onDeployed()
    if (!closing.signal.aborted) navigate(href('stacks', draft.name))
    return [`The stack ${draft.name} is deployed.`, ...warnings.filter((line) => !line.includes('--prune'))].join(' ')
  }
  const removed =
    live.data?.changes.filter(({ action }) => action === 'remove').map(({ kind, name }) => `the ${kind} ${name}`) ?? []
  return (
    <ActionDialog
      wide
      title={`Deploy ${draft.name}`}
      confirm="Deploy"
      command={['essaim', 'stack', 'deploy', ...(draft.prunes ? ['--prune'] : []), '-c', FILE_NAME, draft.name]}
      loses={removed.length > 0 && `This removes ${formatList(removed)}.`}
      disabled={!live.data?.changes.length}
      run={deploy}
    >
      <Loaded live={live}>{(data) => <Changes {...data} />}</Loaded>
      <p role="status" class="muted">
        {step && `${step}…`}
      </p>
    </ActionDialog>
  )
}

const VERBS = { create: 'Create', update: 'Update', remove: 'Remove' }

function Changes({ changes, warnings }: Review) {
  return (
    <>
      {changes.length === 0 && <Notice tone="ok">Nothing would change: the stack is as the file describes it.</Notice>}
      <ul class="changes" aria-label="Changes">
        {changes.map(({ action, kind, name, effect, fields = [] }) => (
          <li key={`${kind} ${name}`}>
            <p>
              <span class={`change-verb ${action}`}>{VERBS[action]}</span> {kind} <strong>{name}</strong>
              {effect && <span class="muted"> · {effect}</span>}
            </p>
            {fields.map(({ field, before, after }) => (
              <p key={field} class="change-field mono">
                <span>{field}</span>
                <span>
                  {before !== undefined && <del>{before}</del>} {before === undefined ? '+' : '→'}{' '}
                  {after === undefined ? 'removed' : <ins>{after}</ins>}
                </span>
              </p>
            ))}
          </li>
        ))}
      </ul>
      {warnings.length > 0 && (
        <Notice tone="warning">
          {warnings.map((warning) => (
            <p>{warning}</p>
          ))}
        </Notice>
      )}
    </>
  )
}
