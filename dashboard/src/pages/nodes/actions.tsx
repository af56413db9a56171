/** The dialogs that drain a node, and bring it back. */
import type { Node } from '../../../../src/shared/api-types/cluster.ts'
import { api } from '../../api.ts'
import { ActionDialog, formatList, Loaded, nodeNameOf } from '../../ui/index.ts'
import { ForecastView, listWaiting, useForecast } from './forecast.tsx'

async function setAvailability({ ID }: Node, Availability: string): Promise<void> {
  const { Spec, Version } = await api.call('GET /nodes/{id}', { params: { id: ID } })
  await api.call('POST /nodes/{id}/update', {
    params: { id: ID },
    query: { version: Version.Index },
    body: { ...Spec, Availability },
  })
}

export function DrainDialog({ node }: { readonly node: Node }) {
  const name = nodeNameOf(node)
  const live = useForecast(node, 'drain')
  const waiting = live.data ? listWaiting(live.data) : []
  return (
    <ActionDialog
      wide
      title={`Drain ${name}`}
      confirm="Drain the node"
      command={['essaim', 'node', 'drain', name]}
      loses={waiting.length > 0 && `The drain stops ${formatList(waiting)} without a replacement. No data is deleted.`}
      disabled={live.data === undefined && live.error === undefined}
      run={() => setAvailability(node, 'drain')}
    >
      <Loaded live={live}>{(forecast) => <ForecastView forecast={forecast} event="drain" />}</Loaded>
    </ActionDialog>
  )
}

export function ActivateDialog({ node }: { readonly node: Node }) {
  const name = nodeNameOf(node)
  return (
    <ActionDialog
      title={`Make ${name} active`}
      confirm="Make it active"
      command={['essaim', 'node', 'update', '--availability', 'active', name]}
      run={() => setAvailability(node, 'active')}
    >
      <p>
        The node takes new tasks again, and moves that are still copying are cancelled. Tasks that have left stay where
        they are.
      </p>
    </ActionDialog>
  )
}
