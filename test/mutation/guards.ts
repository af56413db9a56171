/**
 * Creates mutants that each remove one guard: an operand of `&&` or `||`, a branch, a filter, or a call of a check.
 *
 * Stryker removes an operand only if it is a comparison, so it never tries `a && isSafe(b)` without `isSafe`. It also
 * runs each test that evaluates a condition. Here, a test reaches a guard only if the guard applies in that test, so
 * a guard that never applies is found without a trial.
 */
import { readFileSync } from 'node:fs'
import ts from 'typescript'
import { toMutant, type Instrumented, type Mutant } from './mutants.ts'

interface Guard {
  readonly node: ts.Node
  readonly kind: 'condition' | 'filter' | 'check'
  /** What the condition is once the guard is gone. */
  readonly without: boolean
}

const AND = ts.SyntaxKind.AmpersandAmpersandToken
const OR = ts.SyntaxKind.BarBarToken
const CHECK_NAME = /(^|[.#])(check|ensure|refuse|require|verify)\w*$/

/** Returns the mutants of the files, and the text of each file with a call of `__guard__` around each guard. */
export function instrumentGuards(paths: readonly string[]): Instrumented {
  const sources: Record<string, string> = {}
  const mutants: Mutant[] = []
  for (const fileName of paths) {
    const text = readFileSync(fileName, 'utf8')
    const file = ts.createSourceFile(fileName, text, ts.ScriptTarget.Latest, true)
    const lines = text.split('\n')
    const toPosition = (offset: number) => {
      const { line, character } = file.getLineAndCharacterOfPosition(offset)
      return { line, column: character }
    }
    const guards = Map.groupBy(listGuards(file), ({ node }) => node)
    sources[fileName] = rewrite(file, (node, code) => {
      for (const guard of guards.get(node) ?? []) {
        const id = String(mutants.length)
        const location = { start: toPosition(node.getStart()), end: toPosition(node.end) }
        const replacement = guard.kind === 'condition' ? String(guard.without) : `no ${guard.kind}`
        mutants.push(toMutant({ id, fileName, location, replacement }, lines))
        code = withSwitch(guard, id, code)
      }
      return code
    })
  }
  return { sources, mutants }
}

/** Returns the node's text, after `change` has been applied to all nodes in it, the innermost first. */
function rewrite(node: ts.Node, change: (node: ts.Node, code: string) => string): string {
  const { text } = node.getSourceFile()
  let code = ''
  let offset = node.getStart()
  node.forEachChild((child) => {
    code += text.slice(offset, child.getStart()) + rewrite(child, change)
    offset = child.end
  })
  return change(node, code + text.slice(offset, node.end))
}

function withSwitch({ kind, without }: Guard, id: string, code: string): string {
  const call = (value: string): string => `__guard__('${id}', ${without}, ${value})`
  if (kind === 'condition') return call(code)
  if (kind === 'filter') return `(...__item__) => ${call(`(${code})(...__item__)`)}`
  return `${call('true')} && ${code}`
}

function listGuards(root: ts.Node): readonly Guard[] {
  const guards = [...findGuardsOf(root)].filter((guard) => !onlyNarrowsType(guard))
  root.forEachChild((child) => void guards.push(...listGuards(child)))
  return guards
}

function findGuardsOf(node: ts.Node): readonly Guard[] {
  if (isChain(node, AND) || isChain(node, OR)) {
    const operator = node.operatorToken.kind
    const operands = [node.left, node.right].filter((operand) => !isChain(operand, operator) && !isValue(operand))
    return operands.map((operand) => ({ node: operand, kind: 'condition', without: operator === AND }))
  }
  if (ts.isIfStatement(node)) return listBranches(node.expression, exits(node.thenStatement) ? [false] : [false, true])
  if (ts.isConditionalExpression(node))
    return isValue(node.whenTrue) && isValue(node.whenFalse) ? [] : listBranches(node.condition, [false, true])
  if (ts.isCallExpression(node) && node.expression.getText().endsWith('.filter'))
    return node.arguments.slice(0, 1).map((predicate) => ({ node: predicate, kind: 'filter', without: true }))
  if (ts.isExpressionStatement(node)) {
    const call = ts.isAwaitExpression(node.expression) ? node.expression.expression : node.expression
    if (ts.isCallExpression(call) && CHECK_NAME.test(call.expression.getText()))
      return [{ node: node.expression, kind: 'check', without: false }]
  }
  return []
}

/** Leaves out the value that the removal of all operands would give, because each operand is a guard of its own. */
function listBranches(condition: ts.Expression, values: readonly boolean[]): readonly Guard[] {
  return values
    .filter((without) => !isChain(condition, without ? AND : OR))
    .map((without) => ({ node: condition, kind: 'condition', without }))
}

function isChain(node: ts.Node, operator: ts.SyntaxKind): node is ts.BinaryExpression {
  return ts.isBinaryExpression(node) && node.operatorToken.kind === operator
}

/** Returns true for a text or an object, as in `name || 'none'` and `node && { node }`. */
function isValue(node: ts.Node): boolean {
  return ts.isStringLiteralLike(node) || ts.isTemplateExpression(node) || ts.isObjectLiteralExpression(node)
}

function exits(statement: ts.Statement): boolean {
  const last = ts.isBlock(statement) ? statement.statements.at(-1) : statement
  const tests = [ts.isReturnStatement, ts.isThrowStatement, ts.isContinueStatement, ts.isBreakStatement]
  return last !== undefined && tests.some((test) => test(last))
}

/** The compiler notices if `node === undefined` no longer keeps a variable's `undefined` away from its uses. */
function onlyNarrowsType({ node, kind, without }: Guard): boolean {
  const narrowing = without ? /^\w+ !== undefined$/ : /^\w+ === undefined$/
  return kind === 'condition' && narrowing.test(node.getText())
}
