/** Finds the statements of a source file, and whether each has run. */
import ts from 'typescript'
import type { Position } from './counters.ts'

export interface Statement {
  /** Counts from 1. */
  readonly line: number
  /** Its first line. */
  readonly text: string
  readonly hasRun: boolean
}

/** Returns the statements within functions. The others run whenever the file is imported, which proves nothing. */
export function findStatements(text: string, executed: readonly Position[]): readonly Statement[] {
  const source = ts.createSourceFile('source.ts', text, ts.ScriptTarget.Latest, true)
  const marks = new Uint8Array(text.length)
  for (const { line, column } of executed) marks[source.getLineStarts()[line]! + column] = 1
  const statements: Statement[] = []
  const visit = (node: ts.Node): void => {
    if (isCounted(node))
      statements.push({
        line: source.getLineAndCharacterOfPosition(node.getStart()).line + 1,
        text: node.getText().split('\n')[0]!,
        hasRun: marks.subarray(node.getStart(), node.end).includes(1),
      })
    node.forEachChild(visit)
  }
  source.forEachChild(visit)
  return statements
}

function isCounted(node: ts.Node): boolean {
  if (ts.isBlock(node) || ts.isFunctionDeclaration(node)) return false
  if (ts.isArrowFunction(node.parent)) return node.parent.body === node
  return ts.isStatement(node) && ts.findAncestor(node, ts.isFunctionLike) !== undefined
}
