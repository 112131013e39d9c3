import { API } from '../../src/interfaces/http/api/table.ts'
import type { Endpoint } from '../../src/interfaces/http/api/types.ts'
import { code, formatTable } from './markdown.ts'

/** What the reference shows of a JSON Schema. */
interface Schema {
  readonly type?: string | readonly string[]
  readonly title?: string
  readonly description?: string
  readonly enum?: readonly unknown[]
  readonly default?: unknown
  readonly properties?: Readonly<Record<string, Schema>>
}

const COLUMNS = ['name', 'in', 'value', 'meaning']
/** A parameter that this many routes share is explained once. */
const COMMON_USES = 4

/** Formats all routes of the HTTP API, from the table that also validates their requests. */
export function formatRoutes(): string {
  const routes: readonly Endpoint[] = Object.values(API)
  const uses = Map.groupBy(routes.flatMap(parametersOf), String)
  const common = [...uses.values()]
    .filter((rows) => rows.length >= COMMON_USES && !/prefix|limit/.test(rows[0]?.[0] ?? ''))
    .flatMap((rows) => rows.slice(0, 1))
  const index = routes.map((route) => [
    `[${code(titleOf(route))}](#${anchorOf(route)})`,
    route.summary
  ])
  return [
    formatTable(['route', 'purpose'], index),
    '## Common parameters',
    formatTable(COLUMNS, common),
    '## Routes',
    ...routes.flatMap((route) => formatRoute(route, common.map(String)))
  ].join('\n\n')
}

function formatRoute(route: Endpoint, common: readonly string[]): string[] {
  const { summary, description = '', body, responses, errors } = route
  const parameters = parametersOf(route)
  const shared = parameters.filter((row) => common.includes(String(row))).map(([name]) => name)
  const own = parameters.filter((row) => !common.includes(String(row)))
  if (body?.type === 'json') own.push(...rowsOf('body', (body.schema as Schema).properties))
  const facts = [
    body?.type === 'bytes' ? `Body: ${body.description}` : '',
    shared.length > 0 ? `[Common parameters](#common-parameters): ${shared.join(', ')}.` : '',
    ...Object.entries(responses).map(([status, response]) => {
      const fields = Object.keys((response.content?.[1] as Schema | undefined)?.properties ?? {})
      const list = fields.length > 0 ? ` Fields: ${fields.map(code).join(', ')}.` : ''
      return `Status ${status}: ${response.description}${list}`
    }),
    errors.length > 0 ? `[Errors](../errors.md#codes): ${errors.map(code).join(', ')}.` : ''
  ]
  return [
    `### ${titleOf(route)}`,
    `${summary}. ${description}`.trim(),
    ...(own.length > 0 ? [formatTable(COLUMNS, own)] : []),
    facts.flatMap((fact) => (fact === '' ? [] : `- ${fact}`)).join('\n')
  ]
}

function parametersOf({ query, headers }: Endpoint): string[][] {
  return [...rowsOf('query', query), ...rowsOf('header', headers)]
}

function rowsOf(place: string, schemas: Schema['properties'] = {}): string[][] {
  return Object.entries(schemas).map(([name, schema]) => {
    const choices = schema.enum?.map((choice) => code(String(choice))).join(', ')
    const value = choices ?? schema.title ?? [schema.type ?? []].flat().join(' or ')
    const fallback = schema.default === undefined ? '' : `; default: ${code(`${schema.default}`)}`
    return [code(name), place, value + fallback, schema.description ?? '']
  })
}

function titleOf({ method, path }: Endpoint): string {
  return `${method} ${path}`
}

function anchorOf(route: Endpoint): string {
  return titleOf(route)
    .toLowerCase()
    .replace(/[^\w ]/g, '')
    .replace(' ', '-')
}
