/**
 * The rule of ESLint that keeps decisions away from sentences. A sentence changes when somebody improves it, and may
 * quote hostile input. So code decides by the `code` and the facts of an error or a cause (src/shared/causes).
 */

/** The names of variables, fields and functions that hold a sentence. */
const SENTENCE_NAME =
  /(?:^|(?=[A-Z]))(?:[mM]essage(?:Of)?|[eE]rr(?:ors?)?(?:Text)?|stderr|[rR]eason|[nN]otes?|[hH]int|[aA]dvice|[rR]emedy|[dD]etails?|[wW]arning|[pP]roblem|[fF]ailure|[cC]ause|[sS]ummary|why)$/
const TWO_WORDS = /[a-z]{2} [a-z]{2}/
const SEARCHES = ['includes', 'startsWith', 'endsWith', 'indexOf', 'search', 'match', 'matchAll']

function holdsSentence(node) {
  switch (node?.type) {
    case 'Identifier':
      return SENTENCE_NAME.test(node.name)
    case 'MemberExpression':
      return holdsSentence(node.property)
    case 'ChainExpression':
      return holdsSentence(node.expression)
    case 'LogicalExpression':
      return holdsSentence(node.left)
    case 'CallExpression':
      // As in `String(error)`, `messageOf(thrown)` and `message.trim()`.
      if (node.callee.name === 'String') return holdsSentence(node.arguments[0])
      return holdsSentence(node.callee) || holdsSentence(node.callee.object)
    default:
      return false
  }
}

function isPhrase(node) {
  if (node?.type === 'TemplateLiteral') return node.quasis.some(({ value }) => TWO_WORDS.test(value.raw))
  return node?.type === 'Literal' && TWO_WORDS.test(node.raw)
}

function searchesSentence({ callee: { object, property }, arguments: [first] }) {
  if (SEARCHES.includes(property.name)) return holdsSentence(object) || isPhrase(first)
  if (['test', 'exec'].includes(property.name)) return holdsSentence(first) || isPhrase(object)
  return ['replace', 'replaceAll'].includes(property.name) && holdsSentence(object) && isPhrase(first)
}

export const noTextDecisions = {
  create(context) {
    const message =
      "Decide by a code and facts, not by a sentence. Another program's text is translated in one of TRANSLATORS (eslint.config.js)."
    return {
      'CallExpression[callee.type="MemberExpression"]'(node) {
        if (searchesSentence(node)) context.report({ node, message })
      },
      'BinaryExpression[operator=/^[!=]==$/]'(node) {
        if (holdsSentence(node.left) && isPhrase(node.right)) context.report({ node, message })
      },
    }
  },
}
