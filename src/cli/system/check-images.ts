/** `essaim system check --images`. */
import type { LayerFinding } from '../../shared/api-types/images.ts'
import type { Cli } from '../command.ts'
import { formatJson } from '../output/template.ts'

const short = (id: string): string => id.replace('sha256:', '').slice(0, 12)

/** Returns 1 if the user has something left to do: a layer could not be checked, or containers must restart. */
export async function checkImages(cli: Cli, asJson: boolean, isQuiet: boolean): Promise<0 | 1> {
  const report = await cli.client().call('POST /images/check')
  const { Layers, Findings } = report
  const failed = Findings.filter(({ State }) => State === 'failed').length
  const repaired = Findings.length - failed
  const summary = `Layers: ${Layers - Findings.length} intact, ${repaired} repaired, ${failed} not checked.\n`
  cli.stdout.write(asJson ? `${formatJson(report)}\n` : Findings.map(formatFinding).join('') + (isQuiet ? '' : summary))
  return failed > 0 || Findings.some(({ Containers }) => Containers.length > 0) ? 1 : 0
}

function formatFinding({ Layer, State, Detail, Images, Containers }: LayerFinding): string {
  const lines = [
    `${State === 'repaired' ? 'repaired' : 'cannot check'} layer ${short(Layer)}: ${Detail}`,
    `images: ${Images.join(', ')}`,
    ...(Containers.length === 0
      ? []
      : [`restart these containers, which still see the corrupt files: ${Containers.map(short).join(' ')}`]),
  ]
  return `${lines.join('\n  ')}\n`
}
