import { layerOf, lineOf, type Source, type Syntax, walk } from './source.ts'

export const FUNCTION_LINES_MAX = 50
export const LINE_COLUMNS_MAX = 100
export const PARAMETERS_MAX = 4

export function sizeViolations(source: Source): string[] {
  const lines = source.text.split('\n')
  const found: string[] = []
  for (const [index, line] of lines.entries()) {
    // The formatter cannot wrap the path of an import.
    if (line.length <= LINE_COLUMNS_MAX || /^import .* from '/.test(line)) continue
    found.push(`${source.path}:${index + 1} is longer than ${LINE_COLUMNS_MAX} columns`)
  }
  walk(source.tree, (node, parent) => {
    found.push(...functionViolations(source, node, parent))
  })
  return found
}

function functionViolations(source: Source, node: Syntax, parent: Syntax): string[] {
  if (!/^(Function|ArrowFunction|ClassMethod|ClassPrivateMethod|ObjectMethod)/.test(node.type)) {
    return []
  }
  const found: string[] = []
  const location = `${source.path}:${lineOf(node)}`
  const lines = (node.loc?.end.line ?? 0) - lineOf(node) + 1
  if (lines > FUNCTION_LINES_MAX && !isTestSuite(node, parent) && !isList(node)) {
    found.push(`${location} has ${lines} lines; the maximum is ${FUNCTION_LINES_MAX}`)
  }
  const parameters = (node.params as readonly unknown[]).length
  if (parameters > PARAMETERS_MAX) {
    found.push(`${location} has ${parameters} parameters; the maximum is ${PARAMETERS_MAX}`)
  }
  return found
}

/**
 * A constructor that connects components, and a function that ends in a switch, grow with the
 * number of their items. Splitting them would make them harder to read.
 */
function isList(node: Syntax): boolean {
  const statements = ((node.body as Syntax | undefined)?.body ?? []) as readonly Syntax[]
  const isDispatch = statements.length <= 4 && statements.at(-1)?.type === 'SwitchStatement'
  return isDispatch || node.kind === 'constructor'
}

/** Functions that only list tests have no length limit. */
function isTestSuite(node: Syntax, parent: Syntax): boolean {
  if (calledName(parent) === 'describe') return true
  const statements = ((node.body as Syntax | undefined)?.body ?? []) as readonly Syntax[]
  return statements.some((statement) => {
    const name = calledName(statement.expression as Syntax | undefined)
    return name === 'test' || name === 'describe'
  })
}

/** Returns `test` for both `test(…)` and `test.each(…)(…)`. */
function calledName(node: Syntax | undefined): string | undefined {
  let at = node
  while (at !== undefined && at.type !== 'Identifier') {
    at = (at.type === 'MemberExpression' ? at.object : at.callee) as Syntax | undefined
  }
  return at?.name as string | undefined
}

/** Matches the suffixes of `log.property.test.ts` and `disk.contract.ts`. */
const KIND = /(\.(contract|property))?(\.(slow|long))?(\.(test|bench|config))?\.\w+$/
const VAGUE_NAMES = /^(utils?|common|helpers?|misc|shared|stuff|lib|general)$/

export function nameViolations(paths: readonly string[]): string[] {
  const found: string[] = []
  for (const path of paths) {
    const parts = path.split('/')
    const stems = parts.map((part) => part.replace(KIND, ''))
    if (stems.some((stem) => !/^[a-z0-9]+(-[a-z0-9]+)*$/.test(stem))) {
      found.push(`${path} is not kebab-case`)
    }
    const vague = stems.find((stem) => VAGUE_NAMES.test(stem))
    if (vague !== undefined) found.push(`${path}: "${vague}" does not describe the content`)
  }
  return found
}

/** Each folder of test/unit must have the name of a folder of src. */
export function mirrorViolations(tests: readonly string[], layers: ReadonlySet<string>): string[] {
  return tests.flatMap((path) => {
    const layer = layerOf(path.replace('test/unit/', 'src/'))
    if (!path.startsWith('test/unit/') || (layer !== undefined && layers.has(layer))) return []
    return [`${path} mirrors no folder of src`]
  })
}

export function layersOf(sources: readonly Source[]): Set<string> {
  return new Set(sources.map((source) => layerOf(source.path) ?? ''))
}
