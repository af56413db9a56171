/** Writes a cluster file. */
import { Document, isScalar, visit } from 'yaml'
import { escapeDollars, interpolateTree, type Path } from '../../shared/compose/interpolate.ts'
import { listValues } from './read.ts'
import { CLUSTER_FILE, credential, type ClusterFile } from './schema.ts'

const HEADER = [
  ' The settings of a cluster, for "essaim swarm diff" and "essaim swarm apply".',
  ' Each ${VARIABLE} is a credential. Set it, or remove its line to keep the stored value.',
]

/** Returns a name such as `ALERTS_OPS_URL`, which no other credential has. */
function chooseVariable(path: Path, taken: Set<string>): string {
  const base = path.join('_').toUpperCase().replaceAll(/\W/g, '_')
  let name = base
  for (let number = 2; taken.has(name); number += 1) name = `${base}_${number}`
  taken.add(name)
  return name
}

export function formatClusterFile(file: ClusterFile): string {
  // Editors may read YAML 1.1, in which a plain `off` or `1:30` is no text.
  const options = { aliasDuplicateObjects: false, compat: 'yaml-1.1' }
  const document = new Document(interpolateTree(file, escapeDollars), options)
  const taken = new Set<string>()
  for (const { path, shape, value } of listValues(file, CLUSTER_FILE, []))
    if (shape === credential && value !== undefined) document.setIn(path, `\${${chooseVariable(path, taken)}}`)
  visit(document, {
    Seq(_key, node) {
      node.flow = node.items.every(isScalar)
    },
  })
  document.commentBefore = HEADER.join('\n')
  return document.toString({ lineWidth: 0, flowCollectionPadding: false })
}
