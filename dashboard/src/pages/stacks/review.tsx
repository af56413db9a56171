/** The dialog that shows the plan of a deployment or a rollback, and then starts exactly that plan. */
import type { ComponentChildren } from 'preact'
import { useEffect, useRef, useState } from 'preact/hooks'
import { restoresData } from '../../../../src/shared/api-types/release-texts.ts'
import {
  isInProgress,
  type ApplyRequest,
  type Release,
  type ReleasePlan,
  type ReleaseRequest,
  type RollbackRequest,
} from '../../../../src/shared/api-types/releases.ts'
import { SKIP_TRAFFIC_CHECK } from '../../../../src/shared/releases/choices.ts'
import { groupByRisk } from '../../../../src/shared/risks/group.ts'
import { api, ApiError } from '../../api.ts'
import { href, navigate } from '../../app/router.ts'
import type { Live } from '../../data/live.ts'
import { ActionDialog, formatList, formatSentence, Loaded, Notice } from '../../ui/index.ts'
import { Changes } from './changes.tsx'

export interface Proposal {
  readonly request: ReleaseRequest | RollbackRequest | ApplyRequest
  /** About the file; the plan has those about the cluster. */
  readonly warnings: readonly string[]
}

interface ReviewProps {
  readonly stack: string
  readonly title: string
  /** Says more about the plan, at the top of the dialog. */
  readonly explain?: (plan: ReleasePlan) => ComponentChildren
  readonly confirm: string
  readonly command: readonly string[]
  readonly propose: () => Promise<Proposal>
  /** Inputs that change the command, and so the plan. */
  readonly choices?: ComponentChildren
  readonly onStarted?: (release: Release) => void
}

type Review = Proposal & { readonly plan: ReleasePlan }

/** The status with which the cluster refuses a plan that is no longer the same, or a second release. */
const CONFLICT = 409

export function ReviewDialog({ stack, propose, onStarted, choices, explain, ...dialog }: ReviewProps) {
  const [live, setLive] = useState<Live<Review>>({})
  const [acceptedToken, setAcceptedToken] = useState('')
  const [skipsCheck, setSkipsCheck] = useState(false)
  const reviews = useRef(0)
  const review = async (): Promise<void> => {
    const own = (reviews.current += 1)
    // The plan of an earlier choice may arrive last.
    const show = (result: Live<Review>): void => {
      if (own === reviews.current) setLive(result)
    }
    show({})
    try {
      const proposal = await propose()
      const plan = await api.call('POST /stacks/{name}/plan', { params: { name: stack }, body: proposal.request })
      show({ data: { ...proposal, plan } })
    } catch (error) {
      show({ error: error as Error })
    }
  }
  useEffect(() => void review(), [dialog.command.join(' ')])
  const start = async (): Promise<string> => {
    const body = {
      ...live.data?.request,
      PlanDigest: live.data?.plan.Digest,
      Confirmed: [...(live.data?.request.Confirmed ?? []), acceptedToken, skipsCheck ? SKIP_TRAFFIC_CHECK : ''].filter(
        Boolean,
      ),
    }
    const started = await api
      .call('POST /stacks/{name}/releases', { params: { name: stack }, body })
      .catch(async (error: unknown) => {
        if (error instanceof ApiError && error.status === CONFLICT) await review()
        throw error
      })
    onStarted?.(started)
    const onlyStarts = live.data?.plan.OnlyStarts
    if (onlyStarts !== undefined && !isInProgress(started)) {
      navigate(href('stacks', stack))
      return `Starting ${formatList(onlyStarts)}. That needs no release.`
    }
    navigate(href('stacks', stack, { tab: 'releases' }))
    return `Release ${started.Number} of ${stack} has started. It continues if you close this page.`
  }
  const { Changes: changes = [], Questions: questions = [], Token: token = '' } = live.data?.plan ?? {}
  const removed = changes.filter(({ Action }) => Action === 'remove').map(({ Kind, Name }) => `the ${Kind} ${Name}`)
  const losses = [
    ...(removed.length > 0 ? [`This removes ${formatList(removed)}.`] : []),
    ...(restoresData({ Changes: changes })
      ? ['The stack will no longer have what was written since these restore points.']
      : []),
  ]
  return (
    <ActionDialog
      wide
      {...dialog}
      command={skipsCheck ? [...dialog.command, `--${SKIP_TRAFFIC_CHECK}`] : dialog.command}
      loses={losses.length > 0 && losses.join(' ')}
      disabled={changes.length === 0 || (token !== '' && token !== acceptedToken)}
      run={start}
    >
      {live.data && explain?.(live.data.plan)}
      {choices}
      <label class="row deploy-prune">
        <input type="checkbox" checked={skipsCheck} onChange={() => setSkipsCheck(!skipsCheck)} />
        Continue despite HTTP errors
      </label>
      <Loaded live={live}>{(data) => <Plan {...data} />}</Loaded>
      {token !== '' && (
        <>
          {groupByRisk(questions).map(({ title, texts }) => (
            <Notice tone="warning">
              <p>
                <strong>{title}</strong>
              </p>
              {texts.map((text) => (
                <p>{formatSentence(text)}</p>
              ))}
            </Notice>
          ))}
          <label class="row deploy-prune">
            <input
              type="checkbox"
              checked={token === acceptedToken}
              onChange={() => setAcceptedToken(token === acceptedToken ? '' : token)}
            />
            I accept {questions.length === 1 ? 'this risk' : 'these risks'}
          </label>
        </>
      )}
    </ActionDialog>
  )
}

function Plan({ plan, warnings }: Review) {
  const all = [...warnings, ...plan.Warnings].map((line) => line.replace('--prune', '“Remove what is not in the file”'))
  return (
    <>
      {plan.Changes.length === 0 && <Notice tone="ok">Nothing would change: the stack is already like this.</Notice>}
      <Changes changes={plan.Changes} />
      {all.length > 0 && (
        <Notice tone="warning">
          {all.map((warning) => (
            <p>{warning}</p>
          ))}
        </Notice>
      )}
    </>
  )
}
