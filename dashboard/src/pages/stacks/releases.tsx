/** The releases of a stack: current progress, the changes of each release, and rollback. */
import { useState } from 'preact/hooks'
import {
  describeStep,
  formatSubject,
  formatUser,
  summarizeChanges,
} from '../../../../src/shared/api-types/release-texts.ts'
import {
  isInProgress,
  type Release,
  type ReleasePlan,
  type ReleaseStep,
} from '../../../../src/shared/api-types/releases.ts'
import { api } from '../../api.ts'
import { href, useParam } from '../../app/router.ts'
import { useServices } from '../../data/cluster.ts'
import { useMay } from '../../data/user.ts'
import { useLive } from '../../data/live.ts'
import * as ui from '../../ui/index.ts'
import { VolumeChoices } from '../volumes/choices.tsx'
import { Changes } from './changes.tsx'
import { Comparison } from './comparison.tsx'
import { describeOutcome, findCurrent } from './current.ts'
import { useBuildLog, useReleases } from './data.ts'
import { ReviewDialog } from './review.tsx'

export const RELEASE_STATES: Readonly<Record<Release['State'], ui.Description>> = {
  running: { tone: 'busy', text: 'In progress' },
  reverting: { tone: 'warning', text: 'Ending' },
  complete: { tone: 'ok', text: 'Complete' },
  failed: { tone: 'danger', text: 'Failed' },
  cancelled: { tone: 'idle', text: 'Cancelled' },
}

const STEP_TONES: Readonly<Record<ReleaseStep['State'], ui.Tone>> = {
  pending: 'idle',
  running: 'busy',
  done: 'ok',
  failed: 'danger',
  skipped: 'idle',
}

export const linkTo = ({ Stack, Number }: Release): string =>
  href('stacks', Stack, { tab: 'releases', release: Number })

export function Commit({ release }: { readonly release: Release }) {
  if (release.Commit === undefined) return null
  return (
    <span>
      <code>{release.Commit.replace(/(?<=^\w{8})\w+/, '')}</code> {formatSubject(release)}
    </span>
  )
}

function createColumns(all: readonly Release[]): readonly ui.Column<Release>[] {
  const current = findCurrent(all)
  const showAction = (release: Release) =>
    release === current ? (
      <span class="muted">Current</span>
    ) : release.RunningServices ? (
      <span class="muted">Current for {ui.formatList(release.RunningServices)}</span>
    ) : release.LostImages ? (
      <span class="muted">Cannot return: an image is lost</span>
    ) : (
      release.State === 'complete' &&
      !all.some(isInProgress) && (
        <ui.ActionButton action="rollback" target={String(release.Number)} role="deployer" class="small">
          Roll back to {release.Number}
        </ui.ActionButton>
      )
    )
  return [
    { title: 'Release', cell: (release) => <a href={linkTo(release)}>Release {release.Number}</a> },
    {
      title: 'Result',
      cell: ({ State }) => <ui.State tone={RELEASE_STATES[State].tone}>{RELEASE_STATES[State].text}</ui.State>,
    },
    { title: 'When', wideOnly: true, cell: ({ CreatedAt }) => <ui.Ago at={CreatedAt} /> },
    { title: 'User', wideOnly: true, cell: formatUser },
    {
      title: 'Commit',
      wideOnly: true,
      cell: (release) => <Commit release={release} />,
    },
    { title: 'Changes', wideOnly: true, cell: summarizeChanges },
    { title: '', cell: showAction },
  ]
}

export function Releases({ stack }: { readonly stack: string }) {
  const [chosen] = useParam('release')
  const empty = (
    <ui.Empty title="This stack has no releases" command={['essaim', 'stack', 'deploy', stack]}>
      Each deployment becomes a release, to which you can return.
    </ui.Empty>
  )
  return (
    <ui.Loaded live={useReleases(stack)}>
      {(all) => {
        const shown = all.find(({ Number }) => String(Number) === chosen) ?? all[0]
        if (shown === undefined) return empty
        return (
          <>
            <Details release={shown} all={all} />
            <ui.Section title="All releases" summary="The cluster keeps the last ten.">
              <ui.Table
                label="Releases"
                columns={createColumns(all)}
                rows={all}
                rowKey={(each) => String(each.Number)}
              />
            </ui.Section>
          </>
        )
      }}
    </ui.Loaded>
  )
}

/** Tells on the other tabs that a release is in progress. */
export function ReleaseNotice({ stack }: { readonly stack: string }) {
  const running = useReleases(stack).data?.find(isInProgress)
  if (running === undefined) return null
  const step = running.Steps.find(({ State }) => State === 'running')
  const show = (
    <a class="button" href={linkTo(running)}>
      Show the progress
    </a>
  )
  return (
    <ui.Notice tone="busy" action={show}>
      Release {running.Number} is {RELEASE_STATES[running.State].text.toLowerCase()}.{' '}
      {step && `${describeStep(step, running.Steps)}…`}
    </ui.Notice>
  )
}

function Details({ release, all }: { readonly release: Release; readonly all: readonly Release[] }) {
  const { Number, State, CreatedAt, User, Error, Notes, LastLines = [] } = release
  const summary = (
    <span class="row" role="status">
      <ui.State tone={RELEASE_STATES[State].tone}>{RELEASE_STATES[State].text}</ui.State>
      <span>
        Started <ui.Ago at={CreatedAt} />
        {User && ` by ${User}`}
      </span>
      <Commit release={release} />
    </span>
  )
  const services = useServices().data?.filter((service) => ui.serviceStackOf(service) === release.Stack) ?? []
  const outcome = describeOutcome(release, all, services)
  const cancel = State === 'running' && (
    <ui.ActionButton action="cancel" role="deployer">
      Cancel the release
    </ui.ActionButton>
  )
  return (
    <ui.Section title={`Release ${Number}`} summary={summary} actions={cancel}>
      {Error && <ui.Notice tone="danger">{ui.formatSentence(Error)}</ui.Notice>}
      {outcome && <p>{outcome}</p>}
      {LastLines.length > 0 && <ui.LastLines label="The last lines of the failed task" lines={LastLines} />}
      {Notes.map((note) => (
        <p key={note}>{ui.formatSentence(note)}</p>
      ))}
      <div class="release">
        <Steps steps={release.Steps} />
        <ChangeList release={release} others={all.filter((each) => each !== release)} />
      </div>
      <BuildLog release={release} />
    </ui.Section>
  )
}

function Steps({ steps }: { readonly steps: readonly ReleaseStep[] }) {
  if (steps.length === 0) return null
  return (
    <ol class="release-steps" aria-label="Steps">
      {steps.map((step) => (
        <li>
          <ui.State tone={STEP_TONES[step.State]}>{describeStep(step, steps)}</ui.State>
          <span class="muted small">{step.Progress ?? (step.State === 'skipped' && 'skipped')}</span>
          {step.Crash && (
            <a class="small" href={href('services', step.Name, { tab: 'logs' })} title={step.Crash.Error}>
              Show the log of its crash
            </a>
          )}
        </li>
      ))}
    </ol>
  )
}

/** Shows what the release has changed, or how it differs from another one. */
function ChangeList({ release, others }: { readonly release: Release; readonly others: readonly Release[] }) {
  const [chosen, choose] = useParam('compare')
  const mayCompare = useMay('deployer') && others.length > 0
  const other = others.find(({ Number }) => String(Number) === chosen)
  return (
    <div class="column">
      {mayCompare && (
        <select
          aria-label="Compare"
          value={other ? chosen : ''}
          onChange={(event) => choose(event.currentTarget.value)}
        >
          <option value="">The changes of this release</option>
          {others.map(({ Number }) => (
            <option value={String(Number)}>Differences from release {Number}</option>
          ))}
        </select>
      )}
      {mayCompare && other ? <Comparison from={other} to={release} /> : <Changes changes={release.Changes} />}
    </div>
  )
}

function BuildLog({ release }: { readonly release: Release }) {
  const { data, error } = useBuildLog(release)
  const startsOpen = release.Steps.some(({ Kind, State }) => Kind === 'build' && ['running', 'failed'].includes(State))
  if (!data?.text && !error) return null
  return (
    <details open={startsOpen}>
      <summary>Build log</summary>
      {error && <ui.Notice tone="warning">{ui.formatSentence(error.message)}</ui.Notice>}
      {data && <ui.LastLines label="Build log" lines={data.text.trimEnd().split('\n')} />}
    </details>
  )
}

interface DialogProps {
  readonly stack: string
  /** The service on whose page the dialog is open. */
  readonly service?: string | undefined
}

export function ReleaseDialogs({ stack, service }: DialogProps) {
  const running = useReleases(stack).data?.find(isInProgress)
  const [action] = useParam('action')
  const [target] = useParam('target')
  if (action === 'cancel' && running)
    return (
      <ui.ActionDialog
        title={`Cancel release ${running.Number}`}
        command={['essaim', 'stack', 'cancel', stack]}
        confirm="Cancel the release"
        run={() =>
          api.call('POST /stacks/{name}/releases/{number}/cancel', {
            params: { name: running.Stack, number: running.Number },
          })
        }
      >
        <p>
          The services that it has changed roll back, unless this is the stack's first release or follows a down.
          Migrations that have run stay, and so do new services with data.
        </p>
      </ui.ActionDialog>
    )
  return action === 'rollback' ? <RollbackDialog stack={stack} service={service} target={target} /> : null
}

function RollbackScope({ stack, service, plan }: DialogProps & { readonly plan: ReleasePlan }) {
  const isUnchanged = service !== undefined && plan.Changes.every(({ Name }) => Name !== service)
  return (
    <>
      <p>
        The whole stack {stack} returns to release {plan.RollbackTo}.
      </p>
      {isUnchanged && <ui.Notice tone="warning">{service} does not change.</ui.Notice>}
    </>
  )
}

function RollbackDialog({ stack, service, target }: DialogProps & { readonly target: string }) {
  const [withData, setWithData] = useState(false)
  const [withVariables, setWithVariables] = useState(false)
  const [kept, setKept] = useState<readonly string[]>([])
  const volumes = useLive(withData ? 'GET /swarm/volumes' : undefined).data ?? []
  const own = volumes.filter(({ InUse, Users }) => InUse && Users.some((slot) => slot.startsWith(`${stack}_`)))
  const dataFlags = ['--data', ...kept.flatMap((name) => ['--keep', name])]
  const flags = [...(withData ? dataFlags : []), ...(withVariables ? ['--old-variables'] : [])]
  const choice = (
    <>
      <label class="row deploy-prune">
        <input type="checkbox" checked={withData} onChange={() => setWithData(!withData)} />
        Take the data back too
      </label>
      {withData && <VolumeChoices names={[...new Set(own.map(({ Name }) => Name))]} kept={kept} onChange={setKept} />}
      <label class="row deploy-prune">
        <input type="checkbox" checked={withVariables} onChange={() => setWithVariables(!withVariables)} />
        Take the stack's variables back too (--old-variables)
      </label>
    </>
  )
  return (
    <ReviewDialog
      choices={choice}
      explain={(plan) => <RollbackScope stack={stack} service={service} plan={plan} />}
      stack={stack}
      title={`Roll ${stack} back${target && ` to release ${target}`}`}
      confirm="Roll back"
      command={['essaim', 'stack', 'rollback', ...flags, stack, ...(target ? [target] : [])]}
      propose={async () => ({
        request: {
          RollbackTo: Number(target),
          Data: withData,
          Keep: withData ? kept : [],
          OldVariables: withVariables,
        },
        warnings: [],
      })}
    />
  )
}
