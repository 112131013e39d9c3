import { measureNothing } from '../../src/base/platform/resource-usage.ts'
import { CODES, type Code } from '../../src/base/protocol/errors.ts'
import { CLIENT_SETTINGS } from '../../src/cli/client-settings.ts'
import type { CliCommand } from '../../src/cli/command-spec.ts'
import { COMMANDS } from '../../src/cli/commands.ts'
import { CONFIG, kebab, type Setting, variableOf } from '../../src/cli/settings.ts'
import { NODE_METRICS } from '../../src/core/server/metrics.ts'
import { API } from '../../src/interfaces/http/api/table.ts'
import { HTTP_METRICS } from '../../src/interfaces/http/metrics.ts'
import { CommandTable } from '../../src/interfaces/redis/evaluation/commands.ts'
import { REDIS_DATABASE_METRICS } from '../../src/interfaces/redis/feature.ts'
import { scriptCommands } from '../../src/interfaces/redis/scripting/commands.ts'
import { REDIS_SERVER_METRICS } from '../../src/interfaces/redis/server/metrics.ts'
import { allCommands } from '../../src/interfaces/redis/server/redis-server.ts'

const SECTION = /(<!-- generated: (\S+) -->\n).*?(<!-- end generated -->)/gs
const OPTION_COLUMNS = ['option', 'meaning', 'variable']

/** Precedes the advice of each code. Empty where the advice already states the cause. */
const CAUSES: Readonly<Record<Code, string>> = {
  invalid_argument: 'An argument is invalid, such as an empty key or a negative TTL.',
  unauthenticated: 'The token or cluster key is missing, wrong or expired.',
  forbidden:
    'The user lacks a [permission](security.md#permissions), ' +
    'the request has a [foreign origin or host](http-api.md#authentication), or a client sent ' +
    'a request that only nodes may send.',
  not_found: '',
  unknown_node: 'The node does not exist or was removed.',
  unknown_route: 'The API has no such path and method.',
  not_a_number: 'An increment failed.',
  contention: 'A transaction [conflicted](transactions.md#contention) until its timeout.',
  locked: 'The lock was still held when the wait ended.',
  lock_lost: 'The lock has expired or was released.',
  too_few_nodes: 'Too few nodes would remain, or the cluster or a node is too old.',
  compacted: 'A [watch](guarantees.md#watches) is too far behind.',
  conflict: 'The key is not at the expected revision.',
  fenced: 'A fenced write was rejected.',
  too_large: '',
  idempotency_reused: '',
  overloaded: 'The node is [overloaded](operations.md#overload), or a queue or table is full.',
  internal: 'KeyMesh has a bug.',
  unavailable:
    'No node or leader is reachable, or too many [disks are full](operations.md#a-full-disk). ' +
    'Nothing was written.',
  timeout: 'A read got no response in time.',
  unknown_outcome: 'A write was sent but not confirmed.',
  wrong_cluster: 'Client library only.',
  closed: 'Client library only.',
  undecodable: 'Client library only.'
}

export const GENERATORS: Readonly<Record<string, () => string>> = {
  calls: () =>
    formatTable(
      ['call', 'purpose', 'query parameters'],
      Object.values(API).map(({ method, path, summary, query }) => [
        code(`${method} ${path}`),
        summary,
        Object.keys(query).map(code).join(', ')
      ])
    ),
  commands: () => COMMANDS.map(formatCommand).join('\n\n'),
  errors: () =>
    formatTable(
      ['code', 'HTTP status', 'retryable', 'cause and action'],
      Object.entries(CODES).map(([name, { status, retryable, advice }]) => [
        code(name),
        String(status),
        retryable ? 'yes' : 'no',
        `${CAUSES[name as Code]} ${advice.replaceAll('"', '`')}`.trim()
      ])
    ),
  metrics: () =>
    formatTable(
      ['name', 'type', 'labels', 'meaning'],
      [...HTTP_METRICS, ...NODE_METRICS, ...REDIS_DATABASE_METRICS, ...REDIS_SERVER_METRICS].map(
        ({ name, type, labels, help }) => [code(name), type, labels.join(', '), help]
      )
    ),
  'redis-commands': formatRedisCommands,
  settings: () => formatTable(OPTION_COLUMNS, [CONFIG, ...CLIENT_SETTINGS].map(settingRow))
}

/** Returns the page with its generated sections rebuilt from the tables in src. */
export function regenerate(page: string): string {
  return page.replace(SECTION, (_, start: string, name: string, end: string) => {
    const generate = GENERATORS[name]
    if (generate === undefined) throw new Error(`there is no generator for the section ${name}`)
    return `${start}\n${generate()}\n\n${end}`
  })
}

function formatCommand({ kind, name, args, description, options }: CliCommand): string {
  const settings = options.settings.filter(
    (setting) => kind !== 'client' || !CLIENT_SETTINGS.includes(setting)
  )
  const rows = [
    ...args.map(([argument, help]) => [code(argument), markFlags(help)]),
    ...options.flags.map(flagRow),
    ...settings.map(settingRow)
  ]
  const columns = OPTION_COLUMNS.slice(0, settings.length > 0 ? 3 : 2)
  if (args.length > 0) columns[0] = 'argument or option'
  // Indented lines of a description have two columns: syntax and meaning.
  const text = markFlags(description).replace(/^ {2}(.+?) {2,}/gm, '- `$1`: ')
  const table = rows.length > 0 ? [formatTable(columns, rows)] : []
  return [`### keymesh ${name}`, text, ...table].join('\n\n')
}

function formatRedisCommands(): string {
  const commands = allCommands(new CommandTable(scriptCommands(measureNothing)).specs.values())
  const rows = [...Map.groupBy(commands.values(), ({ group }) => group)].map(([group, members]) => {
    const names = members.map(({ name }) => name.toUpperCase()).sort()
    return [group, names.map(code).join(' ')]
  })
  return formatTable(['group', 'commands'], rows)
}

function flagRow({ name, kind, value = '', help, choices }: Setting): string[] {
  const argument = kind === 'switch' && choices !== undefined ? `[${choices.join('|')}]` : value
  const values = kind === 'choice' ? `; one of ${choices?.map(code).join(', ')}` : ''
  return [code(`--${kebab(name)} ${argument}`.trim()), markFlags(help) + values]
}

function settingRow(setting: Setting): string[] {
  return [...flagRow(setting), code(variableOf(setting.name))]
}

function formatTable(columns: readonly string[], rows: readonly (readonly string[])[]): string {
  return [columns, columns.map(() => '---'), ...rows]
    .map((row) => `| ${columns.map((_, i) => row[i]?.replaceAll('|', '\\|') ?? '').join(' | ')} |`)
    .join('\n')
}

function markFlags(text: string): string {
  return text.replace(/--[a-z][\w-]*( auto\b)?|KEYMESH_\w+/g, code)
}

function code(text: string): string {
  return `\`${text}\``
}
