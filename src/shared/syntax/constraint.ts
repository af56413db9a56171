/** The form of a placement constraint, such as `node.labels.disk == ssd`. The managers know its keys and values. */

export interface ConstraintParts {
  readonly key: string
  readonly operator: '==' | '!='
  readonly value: string
}

/** Returns undefined for a text without an operator. */
export function splitConstraint(expression: string): ConstraintParts | undefined {
  const operator = (['==', '!='] as const).find((each) => expression.includes(each))
  if (operator === undefined) return undefined
  const at = expression.indexOf(operator)
  return { key: expression.slice(0, at).trim(), operator, value: expression.slice(at + operator.length).trim() }
}
