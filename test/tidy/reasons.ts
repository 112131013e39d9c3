import { lineOf, type Source, type Syntax, walk } from './source.ts'

// Messages are for people and may be reworded, so logic uses codes, fields and classes. The rule
// has no types: it recognizes a message by its name, and follows it through local variables.

/** The places whose input offers nothing better, each with the test that gives it real input. */
export const TRANSLATIONS: Readonly<Record<string, string>> = {
  // Libraries, the runtime and other servers.
  'src/base/platform/disk.ts#conditionOf': 'unit/base/platform/disk',
  'src/base/platform/errors.ts#openErrorMessage': 'unit/base/platform/errors',
  'src/base/transport/mesh/libp2p-errors.ts#dialFailureOf': 'unit/base/transport/mesh/libp2p',
  'src/base/transport/mesh/libp2p-errors.ts#rejectionOf': 'unit/base/transport/mesh/libp2p',
  'src/cli/program.ts#usageErrorHandler': 'processes/cli/cli',
  'src/cli/redis/source-connection.ts#isUnsupportedCommand': 'unit/cli/redis/source-connection',
  'src/cli/tables/sqlite-copy.ts#missingTableOf': 'processes/tables/commands',
  'src/cli/transfer/json.ts#parseObject': 'unit/cli/transfer',
  'src/core/storage/leveldb/database/faults.ts#isDamage': 'contract/state-store',
  'src/core/storage/leveldb/database/open-level.ts#lockHolder': 'processes/node/embedded',
  'src/core/storage/leveldb/repair/store-lock.ts#isExistsError':
    'unit/core/storage/leveldb/repair/safe-level',
  'src/interfaces/redis/lua/values.ts#asLuaError': 'unit/interfaces/redis/scripting/examples',
  // The formats of released nodes.
  'src/base/protocol/links/rejection-reason.ts#rejectionReasonOf':
    'unit/base/protocol/links/rejection-reason',
  'src/client/operations/cluster/cluster-admin.ts#parseRejection':
    'unit/core/state/cluster-map/cluster',
  'src/core/auth/permissions.ts#needIn': 'unit/core/auth/permissions',
  'src/core/auth/permissions.ts#isRefusalOf': 'unit/core/auth/permissions',
  'src/testing/simulation/network-endpoint.ts#isMalformedInput': 'simulation/cluster/versions'
}

/** The places that shorten, redact or punctuate any message, whatever its words. */
const FORMATTERS = [
  'src/base/protocol/inspection/advice.ts#reasonOf',
  'src/base/protocol/keys/redaction.ts#withoutUserData',
  'src/base/protocol/links/request.ts#encodeReply',
  'src/cli/keys/txn.ts#UnknownTransactionError',
  'src/cli/output.ts#printMessage',
  'src/base/protocol/keys/redaction.ts#withoutSecrets',
  'src/interfaces/console/cluster/activity.tsx#Events',
  'src/interfaces/console/text/format.ts#sentence',
  'src/interfaces/redis/engine/command-table.ts#runCommand',
  'src/interfaces/redis/scripting/redis-library.ts#withErrorCode',
  'src/interfaces/s3/xml.ts#parseRoot'
]

const EXCEPTIONS = [...Object.keys(TRANSLATIONS), ...FORMATTERS]

const MESSAGE_NAME = /^(message|reason|problem|refusal|detail)$|[a-z]Message$/
const ERROR_NAME = /^(error|cause|fault)$/
const REPLY_NAME = /^(reply|rejection|Reply|ReplyContent)$/
const READING_METHOD =
  /^((starts|ends)With|includes|indexOf|search|(match|replace)(All)?|split|slice|substring)$/
const CONVERTING_METHOD = /^(toLowerCase|toUpperCase|trim\w*)$/
const COMPARISON = /^([!=]==|[<>]=?)$/

/** A place that reads the text of a message, or takes the applied index of a reply as a flag. */
export interface Reading {
  /** `path#name`, with the name of the enclosing top-level declaration. */
  readonly place: string
  readonly line: number
  readonly advice: string
}

export function reasonViolations(sources: readonly Source[], exceptions = EXCEPTIONS): string[] {
  const readings = sources.flatMap(readingsOf)
  const forbidden = readings.filter(({ place }) => !exceptions.includes(place))
  const needless = exceptions.filter((one) => !readings.some(({ place }) => place === one))
  return [
    ...forbidden.map(({ place, line, advice }) => `${place}, line ${line}: ${advice}`),
    ...needless.map((place) => `${place} needs no exception`)
  ]
}

export function readingsOf({ path, tree }: Source): Reading[] {
  const readings: Reading[] = []
  let place = path
  const variables = { messages: new Set<string>(), indexes: new Set<string>() }
  walk(tree, (node, parent) => {
    if (parent === tree) place = `${path}#${declaredName(node)}`
    if (parent === tree || parent.type === 'ClassBody') {
      variables.messages.clear()
      variables.indexes.clear()
    }
    if (node.type === 'VariableDeclarator' && isMessage(child(node, 'init'), variables.messages))
      variables.messages.add(nameOf(child(node, 'id')))
    for (const field of node.type === 'ObjectPattern' ? (node.properties as Syntax[]) : []) {
      const [key, variable] = [nameOf(child(field, 'key')), nameOf(child(field, 'value'))]
      if (key === 'message') variables.messages.add(variable)
      if (key === 'applied' && isReplyPattern(node, parent)) variables.indexes.add(variable)
    }
    if (readsMessage(node, variables.messages))
      readings.push({ place, line: lineOf(node), advice: 'use a code, a field or a class' })
    if (testsAppliedIndex(node, variables.indexes))
      readings.push({ place, line: lineOf(node), advice: 'use rejectionReasonOf' })
  })
  return readings
}

function readsMessage(node: Syntax, variables: ReadonlySet<string>): boolean {
  if (node.type === 'SwitchStatement') return nameOf(child(node, 'discriminant')) === 'message'
  if (node.type.endsWith('CallExpression')) {
    const method = nameOf(child(node, 'callee'))
    if (READING_METHOD.test(method)) return isMessage(child(node, 'callee', 'object'), variables)
    return /^(test|exec)$/.test(method) && isMessage(child(node, 'arguments', '0'), variables)
  }
  return compares(node, (one, other) => {
    if (!isMessage(one, variables)) return false
    const literal = other.type === 'StringLiteral' ? String(other.value) : ''
    if (other.type === 'TemplateLiteral' || literal.includes(' ')) return true
    // A reason or a problem may also be a code of one word.
    return (
      /message$/i.test(nameOf(child(one, 'callee') ?? one)) &&
      (literal !== '' || /^[A-Z_]+$/.test(nameOf(other)))
    )
  })
}

function isMessage(node: Syntax | undefined, variables: ReadonlySet<string>): boolean {
  if (node === undefined) return false
  if (node.type === 'LogicalExpression') return isMessage(child(node, 'left'), variables)
  if (node.type.endsWith('CallExpression')) {
    const callee = nameOf(child(node, 'callee'))
    if (callee === 'String') return ERROR_NAME.test(nameOf(child(node, 'arguments', '0')))
    if (CONVERTING_METHOD.test(callee)) return isMessage(child(node, 'callee', 'object'), variables)
    return MESSAGE_NAME.test(callee)
  }
  const name = nameOf(node)
  if (node.type === 'Identifier' && variables.has(name)) return true
  return MESSAGE_NAME.test(name) || (name === 'text' && nameOf(child(node, 'object')) === 'reply')
}

function testsAppliedIndex(node: Syntax, variables: ReadonlySet<string>): boolean {
  const isIndex = (one: Syntax | undefined): boolean =>
    one?.type === 'Identifier' ? variables.has(nameOf(one)) : nameOf(one) === 'applied'
  if (isIndex(child(node, node.operator === '!' ? 'argument' : 'test'))) return true
  return compares(node, (one, other) => isIndex(one) && other.type === 'NumericLiteral')
}

function isReplyPattern(pattern: Syntax, parent: Syntax): boolean {
  const type = child(pattern, 'typeAnnotation', 'typeAnnotation', 'typeName')
  return REPLY_NAME.test(nameOf(type ?? child(parent, 'init')))
}

/** Whether `node` is a comparison whose operands match in either order. */
function compares(node: Syntax, matches: (one: Syntax, other: Syntax) => boolean): boolean {
  if (node.type !== 'BinaryExpression' || !COMPARISON.test(String(node.operator))) return false
  const [left, right] = [node.left as Syntax, node.right as Syntax]
  return matches(left, right) || matches(right, left)
}

function declaredName(statement: Syntax): string {
  const declaration = child(statement, 'declaration') ?? statement
  return nameOf(child(declaration, 'id') ?? child(declaration, 'declarations', '0', 'id'))
}

/** Returns `b` for both `b` and `a.b`. */
function nameOf(node: Syntax | undefined): string {
  const named = child(node, 'property') ?? node
  return named?.type === 'Identifier' ? String(named.name) : ''
}

function child(node: Syntax | undefined, ...fields: readonly string[]): Syntax | undefined {
  return fields.reduce((at, field) => (at?.[field] ?? undefined) as Syntax | undefined, node)
}
