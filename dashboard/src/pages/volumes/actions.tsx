/** The dialogs that move, remove and back up a volume, and test its backups. */
import { useState } from 'preact/hooks'
import type { BackupSubject } from '../../../../src/shared/api-types/backups.ts'
import type { SwarmVolume } from '../../../../src/shared/api-types/volumes.ts'
import { api } from '../../api.ts'
import { href, navigate } from '../../app/router.ts'
import { useNodes } from '../../data/cluster.ts'
import { ActionDialog, compareNames, describeNode, Field, formatList, nodeNameOf } from '../../ui/index.ts'
import { formatBackupResult } from './safety.ts'

interface Props {
  readonly volume: SwarmVolume
}

export function MoveDialog({ volume }: Props) {
  const targets = (useNodes().data ?? [])
    .filter((node) => node.ID !== volume.NodeID && describeNode(node).tone === 'ok')
    .sort((a, b) => compareNames(nodeNameOf(a), nodeNameOf(b)))
  const [chosen, choose] = useState('')
  const target = targets.find(({ ID }) => ID === chosen) ?? targets[0]
  const node = target ? nodeNameOf(target) : 'NODE'
  const run = async (): Promise<string> => {
    await api.call('POST /swarm/volumes/{id}/move', { params: { id: volume.ID }, query: { node: target?.ID ?? '' } })
    return `${volume.Name} is moving to ${node}.`
  }
  const command = ['essaim', 'volume', 'move', `${volume.Name}@${volume.Node}`, node]
  return (
    <ActionDialog title={`Move ${volume.Name}`} command={command} confirm="Move" disabled={!target} run={run}>
      <p>
        The files are copied first.
        {volume.Users.length > 0 && ` Then ${formatList(volume.Users)} will stop briefly, and start on the new node.`}
      </p>
      <Field label="To node" hint={targets.length === 0 && 'No other node is ready and active.'}>
        <select value={target?.ID} onChange={({ currentTarget }) => choose(currentTarget.value)}>
          {targets.map((each) => (
            <option value={each.ID}>{nodeNameOf(each)}</option>
          ))}
        </select>
      </Field>
    </ActionDialog>
  )
}

export function CancelDialog({ volume }: Props) {
  return (
    <ActionDialog
      title={`Stop the change of ${volume.Name}`}
      command={['essaim', 'volume', 'move', '--cancel', `${volume.Name}@${volume.Node}`]}
      confirm="Stop it"
      run={() => api.call('DELETE /swarm/volumes/{id}/move', { params: { id: volume.ID } })}
    >
      <p>The volume stays on {volume.Node}, with its present data.</p>
    </ActionDialog>
  )
}

export function RemoveDialog({ volume: { ID, Name, Node } }: Props) {
  const run = async (): Promise<string> => {
    await api.call('DELETE /swarm/volumes/{id}', { params: { id: ID } })
    navigate(href('volumes'))
    return `${Name} is removed.`
  }
  return (
    <ActionDialog
      title={`Remove ${Name}`}
      command={['essaim', 'volume', 'rm', `${Name}@${Node}`]}
      confirm="Remove"
      loses="Its data is deleted. If a service has used it, you can restore it for seven days, unless its node needs the space."
      run={run}
    />
  )
}

export function BackupDialog({ volume: { ID, Name, Node } }: Props) {
  const run = async (): Promise<string> =>
    formatBackupResult({ Name, Node }, await api.call('POST /backups/save', { query: { volume: [ID] } }))
  return (
    <ActionDialog
      title={`Back up ${Name}`}
      command={['essaim', 'backup', 'now', `${Name}@${Node}`]}
      confirm="Back up"
      run={run}
    >
      <p>This adds a backup to the scheduled ones. It takes a while if much has changed.</p>
    </ActionDialog>
  )
}

export function TestDialog({ subject: { VolumeID, Name, Node } }: { readonly subject: BackupSubject }) {
  const run = async (): Promise<string> => {
    const outcomes = await api.call('POST /backups/test', { query: { volume: [VolumeID] } })
    const failed = outcomes.find(({ Error }) => Error !== '')
    if (failed) throw new Error(`${failed.Name}: ${failed.Error}`)
    return `The backup of ${Name} has passed its test.`
  }
  return (
    <ActionDialog
      title={`Test the backup of ${Name}`}
      confirm="Test"
      command={['essaim', 'backup', 'test', `${Name}@${Node}`]}
      run={run}
    >
      <p>
        This restores the newest backup to a scratch volume, and starts its database there, without a network. The
        service and its data are not touched.
      </p>
    </ActionDialog>
  )
}
