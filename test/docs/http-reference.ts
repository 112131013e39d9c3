import { API } from '../../src/interfaces/http/api/table.ts'
import type { Endpoint } from '../../src/interfaces/http/api/types.ts'
import { code, formatTable } from './markdown.ts'

/** What the reference shows of a JSON Schema. */
interface Schema {
  readonly title?: string
  readonly description?: string
  readonly enum?: readonly unknown[]
  readonly default?: unknown
  readonly properties?: Readonly<Record<string, Schema>>
}

interface Parameter {
  readonly name: string
  /** The item of a list that explains the parameter. */
  readonly item: string
}

/** A parameter that this many routes share is explained once. */
const COMMON_USES = 4
/** The top of the page names these errors for all routes. */
const COMMON_ERRORS = /^(unavailable|timeout|unknown_outcome|too_few_nodes|idempotency_reused)$/
/** The routes for operators and the console. They get one row each, instead of a section. */
const OPERATOR_PATHS = /^\/(?!v1\/)|^\/v1\/(cluster|live|locks$|seeds|transactions|whoami)/

/** Formats all routes of the HTTP API, from the table that also validates their requests. */
export function formatRoutes(): string {
  const all: readonly Endpoint[] = Object.values(API)
  const routes = all.filter(({ path }) => !OPERATOR_PATHS.test(path))
  const common = [...Map.groupBy(routes.flatMap(parametersOf), ({ item }) => item).values()]
    .filter((uses) => uses.length >= COMMON_USES && uses[0]?.name !== 'prefix')
    .flatMap((uses) => uses.slice(0, 1))
    .map(({ item }) => item)
  const rows = all
    .filter((route) => !routes.includes(route))
    .map((route) => [code(titleOf(route)), purposeOf(route), namesOf(parametersOf(route))])
  return [
    '## Common parameters',
    common.join('\n'),
    '## Routes for data',
    ...routes.flatMap((route, i) => formatRoute(route, common, routes[i - 1])),
    '## Routes for operators',
    formatTable(['route', 'purpose', 'parameters'], rows)
  ].join('\n\n')
}

function formatRoute(route: Endpoint, common: readonly string[], previous?: Endpoint): string[] {
  const { body, responses } = route
  const before = previous === undefined ? [] : parametersOf(previous).map(({ item }) => item)
  const {
    own = [],
    shared = [],
    repeated = []
  } = Object.groupBy(parametersOf(route), ({ item }) => {
    if (common.includes(item)) return 'shared'
    return before.includes(item) ? 'repeated' : 'own'
  })
  const errors = route.errors.filter((error) => !COMMON_ERRORS.test(error))
  const items = [
    ...own.map(({ item }) => item),
    body?.type === 'bytes' ? `- Body: ${body.description}` : '',
    repeated.length > 0 ? `- ${repeated.map(({ name }) => code(name)).join(', ')}: as above.` : '',
    namesOf(shared) === '' ? '' : `- Also takes ${namesOf(shared)}.`,
    ...Object.entries(responses).map(([status, response]) => {
      const fields = Object.keys((response.content?.[1] as Schema | undefined)?.properties ?? {})
      const list = fields.length > 0 ? ` Fields: ${fields.map(code).join(', ')}.` : ''
      return `- Status ${status}: ${response.description}${list}`
    }),
    errors.length > 0 ? `- Errors: ${errors.map(code).join(', ')}.` : ''
  ]
  return [`### ${titleOf(route)}`, purposeOf(route), items.filter(Boolean).join('\n')]
}

function parametersOf({ query, headers, body }: Endpoint): Parameter[] {
  const fields = body?.type === 'json' ? (body.schema as Schema).properties : {}
  return [...describe('', query), ...describe('header', headers), ...describe('body', fields)]
}

function describe(place: string, schemas: Schema['properties'] = {}): Parameter[] {
  return Object.entries(schemas).map(([name, schema]) => {
    const choices = schema.enum?.map((choice) => code(String(choice))).join(', ')
    const range = /(?<=from )[\d.]+ to [\d.]+|^(up to|\d+ to) .+/.exec(schema.title ?? '')?.[0]
    const fallback = `${schema.default ?? ''}` === '' ? '' : `default ${code(`${schema.default}`)}`
    const notes = [place, choices ?? range, fallback].filter(Boolean).join('; ')
    const term = notes === '' ? code(name) : `${code(name)} (${notes})`
    return { name, item: `- ${term}: ${schema.description ?? ''}` }
  })
}

/** Omits the parameters that the top of the page names for all routes. */
function namesOf(parameters: readonly Parameter[]): string {
  const names = parameters.map(({ name }) => name).filter((name) => name !== 'timeout')
  return names.map(code).join(', ')
}

function purposeOf({ summary, description = '' }: Endpoint): string {
  return `${summary}. ${description}`.trim()
}

function titleOf({ method, path }: Endpoint): string {
  return `${method} ${path}`
}
