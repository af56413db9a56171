import { useState } from 'preact/hooks'
import type { BackupStatus } from '../../../../src/shared/api-types/backups.ts'
import { api } from '../../api.ts'
import { href, useParam } from '../../app/router.ts'
import { useStatus } from '../../data/cluster.ts'
import { useLive } from '../../data/live.ts'
import { ActionButton, ActionDialog, Ago, Command, Copyable, Empty, Facts, Field } from '../../ui/index.ts'
import { formatCount, Loaded, Notice, Problems, Section } from '../../ui/index.ts'
import { toFlags, useForm } from './form.ts'

const PROBLEM_KINDS: readonly string[] = ['backup', 'no-backup', 'automation-paused']

export function Backups() {
  const status = useLive('GET /backups')
  const problems = useStatus().data?.Problems.filter(({ Kind }) => PROBLEM_KINDS.includes(Kind)) ?? []
  const [action] = useParam('action')
  const [recoveryKey, setRecoveryKey] = useState<string>()
  const isOn = status.data?.Enabled ?? false
  const actions = (
    <>
      {problems.some(({ Kind }) => Kind === 'automation-paused') && (
        <ActionButton action="resume" role="admin">
          Resume
        </ActionButton>
      )}
      {isOn && (
        <ActionButton action="disable" role="admin" class="quiet">
          Turn off
        </ActionButton>
      )}
      <ActionButton action="enable" role="admin" class={isOn ? '' : 'primary'}>
        {isOn ? 'Change' : 'Turn on backups'}
      </ActionButton>
    </>
  )
  return (
    <Section title="Backups" summary="Encrypted copies of the volumes and of the cluster itself." actions={actions}>
      {recoveryKey && (
        <Notice tone="warning">
          <p>
            <strong>Store this recovery key outside the cluster.</strong> Without it, nobody can restore a lost cluster.
          </p>
          <Copyable text={recoveryKey} />
        </Notice>
      )}
      <Problems problems={problems} />
      <Loaded live={status}>{(data) => <Settings status={data} />}</Loaded>
      {action === 'enable' && status.data && <Enable status={status.data} onKey={setRecoveryKey} />}
      {action === 'resume' && (
        <ActionDialog
          title="Resume git, image updates and schedules"
          confirm="Resume"
          command="essaim backup resume"
          loses="Each stack gets its newest commit and images. If one of them has destroyed data, revert it first."
          run={() => api.call('POST /backups/resume')}
        />
      )}
      {action === 'disable' && (
        <ActionDialog
          title="Turn off backups"
          confirm="Turn off"
          command="essaim backup disable"
          loses="Data that is written from now on has no backup. The existing backups are kept."
          run={() => api.call('POST /backups/disable')}
        />
      )}
    </Section>
  )
}

/** Says a daily schedule in words. Others stay cron expressions. */
function formatSchedule(cron: string): string {
  const [, minute, hour = ''] = /^(\d+) (\d+) \* \* \*$/.exec(cron) ?? []
  return minute === undefined ? cron : `every day at ${hour.padStart(2, '0')}:${minute.padStart(2, '0')} UTC`
}

/** Turns `last=3,daily=7` into `the last 3, 7 daily`. */
const formatKeep = (keep: string): string =>
  keep
    .replace(/last=(\d+)/, 'the last $1')
    .replace(/(\w+)=(\d+)/g, '$2 $1')
    .replace(/, */g, ', ')

function formatTests(items: BackupStatus['Items']): string {
  const saved = items.filter(({ VolumeID, Next, Backups }) => VolumeID !== '' && Next !== null && Backups.length > 0)
  const results = saved.map(({ Test }) => (Test ? (Test.Error === '' ? 'passed' : 'failed') : 'not tested yet'))
  const counts = ['passed', 'failed', 'not tested yet'].flatMap((result) => {
    const count = results.filter((each) => each === result).length
    return count === 0 ? [] : `${formatCount(count, 'volume')} ${result}`
  })
  return counts.length === 0 ? '' : `; ${counts.join(', ')}`
}

function Settings({ status: { Enabled, URL, Schedule, Keep, Tests, Items } }: { readonly status: BackupStatus }) {
  if (!Enabled)
    return (
      <Empty title="The cluster makes no backups">
        Name a place outside the cluster, and it makes them every night.
      </Empty>
    )
  const state = Items.find(({ Repository }) => Repository === 'cluster')
  const last = state?.Backups.at(-1)?.Time
  return (
    <>
      <Facts
        facts={{
          Target: <code>{URL}</code>,
          Schedule: formatSchedule(Schedule),
          Keep: formatKeep(Keep),
          'Restore tests': `${Tests === 'off' ? 'off' : 'every week'}${formatTests(Items)}`,
          'Last backup': last ? <Ago at={last} /> : 'None yet',
          'Next backup': state?.Next && <Ago at={state.Next} />,
        }}
      />
      <p class="muted">
        <a href={href('volumes')}>Volumes</a> shows the backups of each volume. This command shows the recovery key:
      </p>
      <Command command="essaim backup key" />
    </>
  )
}

function Enable({ status, onKey }: { readonly status: BackupStatus; readonly onKey: (key?: string) => void }) {
  const initial = { url: status.URL, user: '', password: '', schedule: status.Schedule, keep: status.Keep }
  const [{ url, user, password, schedule, keep }, bind] = useForm(initial)
  // A target that is not sent keeps its credentials.
  const to = url === status.URL ? '' : url
  // A schedule that is sent also replaces the hourly default of replicated volumes.
  const newSchedule = schedule === status.Schedule ? '' : schedule
  const run = async (): Promise<string> => {
    const target = { URL: to || undefined, User: user || undefined, Password: password || undefined }
    const body = { ...target, Schedule: newSchedule || undefined, Keep: keep }
    onKey((await api.call('POST /backups/enable', { body })).RecoveryKey)
    return 'Backups are on.'
  }
  const flags = [toFlags('--to', to), toFlags('--user', user), toFlags('--password-file', password && '-')].flat()
  return (
    <ActionDialog
      title={status.Enabled ? 'Change the backups' : 'Turn on backups'}
      confirm="Save"
      command={['essaim', 'backup', 'enable', ...flags, ...toFlags('--schedule', newSchedule), '--keep', keep]}
      loses={to !== '' && status.URL !== '' && 'The backups at the old target are not deleted, but no longer listed.'}
      run={run}
    >
      <Field
        label="Target"
        hint="s3:https://HOST/BUCKET, rest:https://HOST/PATH or /DIRECTORY. For SFTP, use the terminal."
      >
        <input required {...bind('url')} />
      </Field>
      <Field label="User or access key">
        <input {...bind('user')} />
      </Field>
      <Field label="Password or secret key">
        <input type="password" {...bind('password')} />
      </Field>
      <Field label="Schedule" hint="A cron expression, in UTC.">
        <input required {...bind('schedule')} />
      </Field>
      <Field label="Backups to keep">
        <input required {...bind('keep')} />
      </Field>
    </ActionDialog>
  )
}
