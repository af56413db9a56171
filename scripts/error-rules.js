/**
 * The ESLint rules against treating an unknown error as a known state. Any system call can fail with EIO, EMFILE or
 * ENOMEM, and a handler that does not look at its error takes that for "absent" or "corrupt"
 * (docs/design/failed-calls.md).
 */

const DISCARDED =
  'This handler discards an unknown error. Name the errors that it expects (ignoreErrno, unlessErrno, unlessMalformed), ' +
  'read with src/shared/base/read-state.ts, or use bestEffort or whenSettled.'

/** Returns the function that an argument is, or that it names in the same file. */
function findFunction(sourceCode, node) {
  if (node?.type !== 'Identifier') return node?.params ? node : undefined
  const reference = sourceCode.getScope(node).references.find(({ identifier }) => identifier === node)
  const definition = reference?.resolved?.defs[0]
  if (definition?.type === 'FunctionName') return definition.node
  return definition?.node.init?.params ? definition.node.init : undefined
}

function usesError(sourceCode, handler) {
  return sourceCode
    .getDeclaredVariables(handler)
    .some(({ defs, references }) => defs[0].type !== 'FunctionName' && references.length > 0)
}

const alwaysThrows = ({ body }) => body.body?.at(-1)?.type === 'ThrowStatement'

/** Reports go to the start of the statement, where a comment can give the reason for an exception. */
const findStatement = (node) =>
  /(Statement|Declaration|Property)$/.test(node.type) ? node : findStatement(node.parent)

/** Reports a `catch` clause or a rejection handler that neither uses its error nor throws. */
export const noDiscardedErrors = {
  create(context) {
    const { sourceCode } = context
    const check = (node, handler) => {
      if (handler === undefined || usesError(sourceCode, handler) || alwaysThrows(handler)) return
      context.report({ node: findStatement(node), message: DISCARDED })
    }
    const checkArgument = (node) => check(node, findFunction(sourceCode, node))
    return {
      CatchClause: (node) => check(node, node),
      'CallExpression[callee.property.name="catch"]': (call) => checkArgument(call.arguments[0]),
      'CallExpression[callee.property.name="then"]': (call) => checkArgument(call.arguments[1]),
    }
  },
}

/** Returns the `export` statement that declares a function, or undefined if the function is not exported. */
function findExport({ parent }) {
  const statement = parent.type === 'VariableDeclarator' ? parent.parent.parent : parent
  return statement.type === 'ExportNamedDeclaration' ? statement : undefined
}

/**
 * Requires `@throws` on an exported function whose own body throws a new error. Rethrows, callbacks and errors that
 * the function catches do not count.
 */
export const documentedThrows = {
  create(context) {
    const { sourceCode } = context
    const message = 'Document this error with @throws: its class, its code, and when it is thrown.'
    return {
      ':function ThrowStatement[argument.type=/^(Call|New|Conditional)Expression$/]'(node) {
        const ancestors = sourceCode.getAncestors(node)
        if (ancestors.some(({ block, handler }) => handler && ancestors.includes(block))) return
        const statement = findExport(ancestors.findLast(({ params }) => params))
        if (statement && !sourceCode.getCommentsBefore(statement).some(({ value }) => value.includes('@throws')))
          context.report({ node, message })
      },
    }
  },
}

/** Reports `existsSync`, which returns false for every error. */
export const noExistsSync = {
  create(context) {
    const message = 'existsSync returns false for every error. Use pathExists (src/shared/base/read-state.ts).'
    return {
      'ImportSpecifier[imported.name="existsSync"], MemberExpression[property.name="existsSync"]': (node) =>
        context.report({ node, message }),
    }
  },
}
