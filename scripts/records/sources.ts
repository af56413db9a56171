/** Finds the types of records in the source, and the places that parse JSON without one. */
import ts from 'typescript'

/** The functions that turn stored text into a value of any type. */
const PARSERS = ['JSON.parse', 'parseCheckedJson']

export const mayParseJson = (text: string): boolean => PARSERS.some((name) => text.includes(name))

/** Returns a type or constant that the file declares at its top level. @throws if there is none */
export function findDeclared(program: ts.Program, path: string, name: string): ts.Symbol {
  const file = program.getSourceFile(path)
  const lookUp = (meaning: ts.SymbolFlags) => program.getTypeChecker().resolveName(name, file, meaning, true)
  // A route's schema and its type have the same name.
  const symbol = file && (lookUp(ts.SymbolFlags.Type) ?? lookUp(ts.SymbolFlags.Variable))
  if (!symbol) throw new Error(`${path} does not declare ${name}: update RECORDS in scripts/records/catalog.ts`)
  return resolve(program.getTypeChecker(), symbol)
}

function resolve(checker: ts.TypeChecker, symbol: ts.Symbol): ts.Symbol {
  return checker.getExportSymbolOfSymbol(
    symbol.flags & ts.SymbolFlags.Alias ? checker.getAliasedSymbol(symbol) : symbol,
  )
}

export function toType(checker: ts.TypeChecker, symbol: ts.Symbol): ts.Type {
  return symbol.flags & ts.SymbolFlags.Type ? checker.getDeclaredTypeOfSymbol(symbol) : checker.getTypeOfSymbol(symbol)
}

/** Returns the numbers of the lines that parse JSON, and do not cast the result to a type that names a record. */
export function listUntypedReads(
  checker: ts.TypeChecker,
  file: ts.SourceFile,
  records: readonly ts.Symbol[],
): number[] {
  const namesRecord = (node: ts.Node): boolean => {
    const symbol = ts.isTypeReferenceNode(node) ? checker.getSymbolAtLocation(node.typeName) : undefined
    return (symbol && records.includes(resolve(checker, symbol))) || (ts.forEachChild(node, namesRecord) ?? false)
  }
  const isTyped = (parser: ts.Node): boolean => {
    const call = parser.parent
    const isCalled = ts.isCallExpression(call) && call.expression === parser
    return isCalled && ts.isAsExpression(call.parent) && namesRecord(call.parent.type)
  }
  const lines: number[] = []
  const visit = (node: ts.Node): void => {
    const isParser = ts.isExpression(node) && !ts.isImportSpecifier(node.parent) && PARSERS.includes(node.getText(file))
    if (isParser && !isTyped(node)) lines.push(file.getLineAndCharacterOfPosition(node.getStart(file)).line + 1)
    ts.forEachChild(node, visit)
  }
  ts.forEachChild(file, visit)
  return lines
}
