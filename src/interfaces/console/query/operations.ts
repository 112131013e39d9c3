import type { Identity } from '../../../base/protocol/inspection/api.ts'
import { queryString } from '../connection/api.ts'
import { isJson } from '../text/json.ts'

// The list of API calls comes from the node's OpenAPI document, so it always matches the node.

export interface Schema {
  readonly type?: string
  readonly title?: string
  readonly description?: string
  readonly enum?: readonly string[]
  readonly default?: unknown
  readonly properties?: Readonly<Record<string, Schema>>
}

export interface Parameter {
  readonly name: string
  readonly in: 'path' | 'query' | 'header'
  readonly description?: string
  readonly schema: Schema
}

export interface Operation {
  readonly operationId: string
  readonly method: string
  readonly path: string
  readonly summary: string
  readonly description?: string
  readonly parameters: readonly Parameter[]
  readonly requestBody?: {
    readonly description?: string
    readonly content: Readonly<Record<string, { readonly schema?: Schema }>>
  }
  readonly responses: Readonly<Record<string, { readonly description: string }>>
}

export interface OpenApi {
  readonly paths: Readonly<
    Record<string, Readonly<Record<string, Omit<Operation, 'method' | 'path'>>>>
  >
}

/** What the user has typed, by parameter name. The body is stored under `body`. */
export type Inputs = Readonly<Record<string, string | undefined>>

export interface HttpRequest {
  readonly method: string
  /** The path and the query. */
  readonly target: string
  readonly headers: Readonly<Record<string, string>>
  readonly body: string | undefined
}

const GROUPS = [
  ['Keys', /^\/v1\/(kv|watch|changes|history|redis|layer)/],
  ['Transactions', /^\/v1\/(txn|transactions)/],
  ['Locks', /^\/v1\/locks/],
  ['Files', /^\/v1\/files/],
  ['Tables', /^\/v1\/tables/],
  ['Cluster', /^\/v1\/cluster/]
] as const

export const EXAMPLE_BODIES: Inputs = {
  increment: '{"by": 1}',
  touch: '{"ttl": 60000}',
  txn: '{"if": [{"key": "seat", "exists": false}],\n "ops": [{"put": "seat", "value": "Ada"}]}',
  lock: '{"ttl": 30000, "owner": "console"}',
  keepLock: '{"token": 1}',
  setCluster: '{"movesMax": 8}'
}

export function operationsOf({ paths }: OpenApi): Operation[] {
  return Object.entries(paths).flatMap(([path, methods]) =>
    Object.entries(methods)
      .filter(([method]) => method !== 'head')
      .map(([method, operation]) => ({ ...operation, path, method: method.toUpperCase() }))
  )
}

export const groupOf = ({ path }: Operation): string =>
  GROUPS.find(([, paths]) => paths.test(path))?.[0] ?? 'Node'

/**
 * Returns the permission that the user lacks for this operation, if any. A key permission counts as
 * granted if the user has it for any prefix.
 */
export function missingPermission(operation: Operation, identity: Identity): string | undefined {
  const { method, path } = operation
  const group = groupOf(operation)
  if (identity.admin || path.endsWith('/locate')) return undefined
  if (group === 'Cluster' && method !== 'GET') return 'admin'
  if (group === 'Cluster' || path === '/metrics' || path === '/v1/transactions')
    return identity.monitor ? undefined : 'monitor'
  if (group === 'Node' || group === 'Transactions') return undefined
  const needed = group === 'Locks' ? 'lock' : method === 'GET' ? 'read' : 'write'
  return identity[needed].length > 0 ? undefined : needed
}

/** Returns undefined unless `body` is a JSON object. */
export const fieldsOf = (body = ''): Record<string, unknown> | undefined =>
  body.trimStart().startsWith('{') && isJson(body) ? JSON.parse(body) : undefined

export function inputProblem({ parameters }: Operation, inputs: Inputs): string | undefined {
  for (const { name } of parameters.filter((parameter) => parameter.in === 'path')) {
    if (!inputs[name]) return `the ${name} is missing`
    // Reject `.` and `..`: the browser would resolve them as path segments and request a different
    // URL.
    if (/^\.\.?$/.test(inputs[name]))
      return `the ${name} "${inputs[name]}" must be sent in base64url`
  }
  return undefined
}

export function requestOf(operation: Operation, inputs: Inputs): HttpRequest {
  const { operationId, method, parameters, requestBody } = operation
  const given = (location: Parameter['in']): Record<string, string> =>
    Object.fromEntries(
      parameters
        .filter((each) => each.in === location && inputs[each.name])
        .map(({ name }) => [name, inputs[name] ?? ''])
    )
  const path = operation.path.replace(/\{(\w+)\}/g, (_, name: string) =>
    encodeURIComponent(inputs[name]?.toWellFormed() || name.toUpperCase()).replaceAll('%3A', ':')
  )
  const query = given('query')
  if (['watch', 'changes'].includes(operationId) && query.key === undefined) query.prefix ??= ''
  const headers = given('header')
  for (const name of ['if-match', 'if-none-match']) {
    if (/^\d+$/.test(headers[name] ?? '')) headers[name] = `"${headers[name]}"`
  }
  return {
    method,
    target: path + queryString(query),
    headers,
    body: requestBody && (inputs.body ?? '')
  }
}
