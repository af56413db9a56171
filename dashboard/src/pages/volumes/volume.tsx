/** The page of one volume. */
import type { BackupStatus, BackupSubject } from '../../../../src/shared/api-types/backups.ts'
import { formatLoss, LOSS_OBSTACLES } from '../../../../src/shared/api-types/volume-history.ts'
import type { VolumeHistoryEntry, VolumeLoss } from '../../../../src/shared/api-types/volume-history.ts'
import type { SwarmVolume } from '../../../../src/shared/api-types/volumes.ts'
import { ownerOf } from '../../../../src/shared/base/stack-labels.ts'
import { formatBytes } from '../../../../src/shared/base/units.ts'
import { href, useParam } from '../../app/router.ts'
import { useStatus } from '../../data/cluster.ts'
import { useMay } from '../../data/user.ts'
import { ActionButton, Ago, Empty, Facts, formatSentence, Notice, Page, Problems, Section } from '../../ui/index.ts'
import { BackupDialog, CancelDialog, MoveDialog, RemoveDialog, TestDialog } from './actions.tsx'
import { Replicas } from './replicas.tsx'
import { History } from './history.tsx'
import { concernsVolume, describeVolume, formatLastBackup, formatRisk } from './safety.ts'
import { Users } from './users.tsx'

const PARENTS = [['Volumes', href('volumes')]] as const

interface VolumeProps {
  readonly volume: SwarmVolume
  /** Viewers cannot read this. */
  readonly backups: BackupStatus | undefined
  readonly loss: VolumeLoss | undefined
}

export function VolumePage({ volume, backups, loss }: VolumeProps) {
  const problems = useStatus().data?.Problems.filter((problem) => concernsVolume(problem, volume)) ?? []
  const subject = backups?.Items.find(({ VolumeID }) => VolumeID === volume.ID)
  const mayRestore = useMay('deployer', ownerOf(volume.Labels))
  const { tone, text } = describeVolume(volume, problems)
  const cancel = volume.Operation && (
    <ActionButton action="cancel" role="admin" class="small">
      Stop it
    </ActionButton>
  )
  const facts = {
    Node: <a href={href('nodes', volume.NodeID)}>{volume.Node}</a>,
    'Used by': <Users volume={volume} />,
    Size: volume.Size >= 0 && formatBytes(volume.Size),
    Driver: volume.Driver,
    Created: <Ago at={volume.CreatedAt} />,
    'A mistake loses': loss !== undefined && formatLoss(loss.ByMistakeSeconds),
    'A dead node loses': loss !== undefined && formatLoss(loss.WithNodeSeconds),
    'Last backup': subject === undefined && formatLastBackup(volume.Backup),
  }
  return (
    <Page
      title={volume.Name}
      stack={ownerOf(volume.Labels)}
      parents={PARENTS}
      summary={formatRisk(volume)}
      actions={<Actions volume={volume} />}
    >
      <Problems problems={problems} />
      {volume.Status !== '' && (problems.length === 0 || volume.Operation) && (
        <Notice tone={tone} action={cancel}>
          {text}.
        </Notice>
      )}
      {loss?.Obstacle && <Notice tone="warning">This volume {LOSS_OBSTACLES[loss.Obstacle]}.</Notice>}
      <Facts facts={facts} />
      {volume.Replication && volume.Options['copies'] !== '1' && <Replicas volume={volume} />}
      {mayRestore && <History volumeId={volume.ID} />}
      {backups && mayRestore && <Backups subject={subject} isEnabled={backups.Enabled} />}
    </Page>
  )
}

function Actions({ volume }: { readonly volume: SwarmVolume }) {
  const [action] = useParam('action')
  if (!useMay('deployer')) return null
  return (
    <>
      <ActionButton action="move" role="admin">
        Move
      </ActionButton>
      <ActionButton action="backup" role="deployer">
        Back up now
      </ActionButton>
      {!volume.InUse && (
        <ActionButton action="remove" role="deployer">
          Remove
        </ActionButton>
      )}
      {action === 'remove' && <RemoveDialog volume={volume} />}
      {action === 'move' && <MoveDialog volume={volume} />}
      {action === 'cancel' && <CancelDialog volume={volume} />}
      {action === 'backup' && <BackupDialog volume={volume} />}
    </>
  )
}

/** A volume that no longer exists, and that its node or a backup still has. */
export interface RemovedVolume extends Pick<VolumeHistoryEntry, 'VolumeID' | 'Name' | 'Node'> {
  /** The time of its newest data. */
  readonly Time: string
}

export function RemovedVolumePage({ volume }: { readonly volume: RemovedVolume }) {
  return (
    <Page title={volume.Name} parents={PARENTS} summary="This volume was removed. You can still restore it.">
      <History volumeId={volume.VolumeID} />
    </Page>
  )
}

const JOBS = { save: 'A backup', prune: 'A cleanup', verify: 'A verification', test: 'A test', restore: 'A restore' }
const TESTS: Readonly<Record<string, string>> = {
  files: 'covered the files only',
  service: 'started the service on the restored files',
  dump: 'let the service read the dump',
}

function BackupSummary({ subject }: { readonly subject: BackupSubject }) {
  const { Backups: entries, Next, Verified, Test, Job, Problem, Warning } = subject
  return (
    <>
      {Job && `${JOBS[Job.Kind]} is ${Job.Running ? 'running' : 'queued'}.`} {formatSentence(Problem)}{' '}
      {formatSentence(Warning)}{' '}
      {Test ? (
        <>
          The last restore test {Test.Error === '' ? 'passed' : 'failed'} <Ago at={Test.Time} />. It {TESTS[Test.Kind]}.
        </>
      ) : (
        entries.length > 0 && 'No restore has been tested yet.'
      )}{' '}
      {Next && (
        <>
          The next backup is due <Ago at={Next} />.
        </>
      )}{' '}
      {Verified && (
        <>
          They were last verified <Ago at={Verified} />.
        </>
      )}
    </>
  )
}

function Backups({ subject, isEnabled }: { readonly subject: BackupSubject | undefined; readonly isEnabled: boolean }) {
  const entries = subject?.Backups ?? []
  const turnOn = (
    <a class="button primary" href={href('settings', '', { tab: 'backups' })}>
      Turn on backups
    </a>
  )
  const isAdmin = useMay('admin')
  const empty = isEnabled ? (
    <Empty title="No backup yet">Wait for the schedule, or use “Back up now”.</Empty>
  ) : (
    <Empty title="Backups are off" action={isAdmin && turnOn}>
      Once they are on, all volumes and the cluster itself are saved every day.
    </Empty>
  )
  const [action] = useParam('action')
  const canTest = subject !== undefined && entries.length > 0
  const actions = canTest && (
    <ActionButton action="test" role="admin">
      Test a restore
    </ActionButton>
  )
  return (
    <Section title="Backups" summary={subject && <BackupSummary subject={subject} />} actions={actions}>
      {canTest && action === 'test' && <TestDialog subject={subject} />}
      {entries.length === 0 && empty}
    </Section>
  )
}
