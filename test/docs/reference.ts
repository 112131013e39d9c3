import { readFileSync } from 'node:fs'
import { measureNothing } from '../../src/base/platform/resource-usage.ts'
import { CODES, type Code } from '../../src/base/protocol/errors.ts'
import { CLIENT_SETTINGS } from '../../src/cli/client-settings.ts'
import { type CliCommand, optionsOf } from '../../src/cli/command-spec.ts'
import { COMMANDS, SECTIONS } from '../../src/cli/commands.ts'
import { CONFIG, kebab, type Setting, variableOf } from '../../src/cli/settings.ts'
import { NODE_METRICS } from '../../src/core/server/metrics/node.ts'
import { HTTP_METRICS } from '../../src/interfaces/http/metrics.ts'
import { QUEUE_METRICS } from '../../src/interfaces/queues/metrics.ts'
import { CommandTable } from '../../src/interfaces/redis/evaluation/commands.ts'
import { REDIS_DATABASE_METRICS } from '../../src/interfaces/redis/feature.ts'
import { scriptCommands } from '../../src/interfaces/redis/scripting/commands.ts'
import { REDIS_SERVER_METRICS } from '../../src/interfaces/redis/server/metrics.ts'
import { allCommands } from '../../src/interfaces/redis/server/redis-server.ts'
import { BY_KIND, BY_STATE, READERS, type Row, WRITERS } from '../support/backup/tool-rules.ts'
import { ENTRY_POINTS, formatApiReference } from './api-reference.ts'
import { formatRoutes } from './http-reference.ts'
import { code, formatTable } from './markdown.ts'
import { OPERATOR_GENERATORS } from './operator-reference.ts'

/** An argument, an option or a metric. */
interface Item {
  readonly term: string
  readonly text: string
  /** An option as the synopsis shows it. */
  readonly flag?: string
}

const SECTION = /(<!-- generated: (\S+) -->\n).*?(<!-- end generated -->)/gs
const METRICS = [
  ...HTTP_METRICS,
  ...NODE_METRICS,
  ...QUEUE_METRICS,
  ...REDIS_DATABASE_METRICS,
  ...REDIS_SERVER_METRICS
]
/** A metric is listed under the first topic that matches its name, or else under "Cluster". */
const TOPICS: Readonly<Record<string, RegExp>> = {
  Requests: /^(http|request|gateway|busy|busiest|input|output|sessions|idempotency)/,
  'Transactions, locks and watches': /^(transaction|lock|watch)/,
  Replication: /^(raft|read_|follower|snapshot|group|logs|peer_)/,
  Storage: /^(disk|damage|rows|scrub|key|value|log_(?!lines)|overlay|flush|largest)/,
  'History, backups and standbys': /^(history|last_backup|standby|copy)/,
  Security: /^(tls|auth|audit|peers_refused)/,
  'Queues and Redis': /^(queue|redis)/
}
/** Metrics that help only to debug KeyMesh itself. The page names them without their help. */
const INTERNAL_METRICS = [
  /^(gateway|overlay|flush|peer_(?!links)|read_round|follower_reads|map_epoch|http_direct)/,
  /^(input|output)_(?!waits)|^(http_)?requests_(inside|waiting|limit)/,
  /^raft_(term|commit|apply|entr|persist)|^log_(segments|written|moved)/,
  /^transactions_(one|recovered|pushed)|^transaction_(records|intents|read)/
]
/** The help of arguments and options that the synopsis or the top of the page already explains. */
const EXPLAINED =
  /^the (name|id) of the [\w ]+$|^the key, |^the new value$| as unpadded base64|^print results and/

/** The pages that describe these commands. The reference shows their summary and links there. */
const PAGES: Readonly<Record<string, string>> = {
  start: 'deployment.md#forming-a-cluster',
  status: 'monitoring.md#health',
  backup: 'backup.md#backing-up',
  restore: 'backup.md#restoring',
  undo: 'history.md#reverting-only-the-mistake',
  standby: 'standby.md',
  copy: 'edge-sites.md',
  export: 'import-and-export.md',
  import: 'import-and-export.md',
  queue: 'queue.md',
  table: 'tables.md#the-command-line-and-sql',
  sql: 'tables.md#the-command-line-and-sql',
  files: 'files.md',
  s3: 'files.md#access-keys',
  role: 'security.md#permissions',
  user: 'security.md#users',
  auth: 'security.md#users',
  redis: 'redis.md',
  cluster: 'changing-a-cluster.md',
  recover: 'repairing-a-cluster.md#recovering-from-the-loss-of-a-majority'
}

/** Precedes the advice of a code, unless that already states the cause. */
const CAUSES: Readonly<Partial<Record<Code, string>>> = {
  invalid_argument: 'An argument is invalid.',
  unknown_node: 'The node does not exist.',
  unknown_route: 'The API has no such path and method.',
  contention: 'A transaction kept [conflicting](transactions.md#contention) until its timeout.',
  locked: 'The lock was still held when the wait ended.',
  lock_lost: 'The lock has expired or was released.',
  conflict: 'The key is not at the expected revision.',
  overloaded:
    'The node is [overloaded](troubleshooting.md#keymeshoverloaded), or a quota is used up.',
  internal: 'KeyMesh has a bug.',
  unavailable:
    'No node or leader is reachable, or too many ' +
    '[disks are full](repairing-a-cluster.md#a-full-disk).',
  timeout: 'A read got no response in time.',
  unknown_outcome: 'A write was sent but not confirmed.',
  closed: 'Client library only.',
  undecodable: 'Client library only.'
}

/** Replaces both cause and advice, where the advice is unclear without the error's message. */
const EXPLANATIONS: Readonly<Partial<Record<Code, string>>> = {
  unauthenticated:
    'The [user token](security.md#sending-a-token) or the ' +
    '[cluster key](security.md) is missing, wrong or expired.',
  forbidden:
    'The user lacks a [permission](security.md#permissions), or a browser sent the request ' +
    'from an [origin](security.md#browsers) that is not allowed.',
  not_a_number:
    'An increment failed. The stored value and the result must both be safe decimal integers.',
  too_few_nodes:
    'A change to the cluster would leave too few nodes. Add a node or lower the number of ' +
    'replicas. The code can also mean that a node is too old for the request. In that case, ' +
    'update all nodes and run `keymesh cluster upgrade`.',
  compacted:
    'The requested changes are too old, or were made while history was off. If a watch or feed ' +
    'failed, reread the keys and start a new one. If you asked for a past state, choose a later ' +
    'time.'
}

const TOOL_EXCEPTIONS = {
  omits: 'omitted by',
  'omits and says so': 'omitted with a message by',
  waits: 'delays',
  refuses: 'refused by'
} as const

export const GENERATORS: Readonly<Record<string, () => string>> = {
  ...Object.fromEntries(
    [...ENTRY_POINTS.keys()].map((page) => [`api/${page}`, () => formatApiReference(page)])
  ),
  ...OPERATOR_GENERATORS,
  'tools-by-kind': () => formatToolRules(Object.values(BY_KIND)),
  'tools-by-state': () => formatToolRules(Object.values(BY_STATE)),
  routes: formatRoutes,
  commands: formatCommands,
  errors: () =>
    formatTable(
      ['code', 'HTTP status', 'retryable', 'cause and action'],
      Object.entries(CODES).map(([name, { status, retryable, advice }]) => [
        code(name),
        String(status),
        retryable ? 'yes' : 'no',
        EXPLANATIONS[name as Code] ??
          `${CAUSES[name as Code] ?? ''} ${advice.replaceAll('"', '`')}`.trim()
      ])
    ),
  metrics: formatMetrics,
  'redis-commands': formatRedisCommands,
  settings: () => formatList([CONFIG, ...CLIENT_SETTINGS].map(settingItem))
}

/** Returns the page with its generated sections rebuilt from the tables in src. */
export function regenerate(page: string): string {
  return page.replace(SECTION, (_, start: string, name: string, end: string) => {
    const generate = GENERATORS[name]
    if (generate === undefined) throw new Error(`there is no generator for the section ${name}`)
    return `${start}\n${generate()}\n\n${end}`
  })
}

function formatMetrics(): string {
  const dashboard = readFileSync('cluster/deploy/keymesh.grafana.json', 'utf8')
  const primary = METRICS.filter(({ name }) => new RegExp(`${name}(_bucket)?\\b`).test(dashboard))
  const internal = METRICS.filter(({ name }) =>
    INTERNAL_METRICS.some((pattern) => pattern.test(name.replace('keymesh_', '')))
  )
  const explained = METRICS.filter((metric) => !internal.includes(metric))
  const topics = Map.groupBy(explained, ({ name }) => {
    const rest = name.replace('keymesh_', '')
    return Object.entries(TOPICS).find(([, pattern]) => pattern.test(rest))?.[0] ?? 'Cluster'
  })
  return [
    `Begin with those of the dashboard: ${primary.map(({ name }) => code(name)).join(', ')}.`,
    ...['Cluster', ...Object.keys(TOPICS)].flatMap((topic) => [
      `## ${topic}`,
      formatList((topics.get(topic) ?? []).map(metricItem))
    ]),
    '## Internals',
    'These help to debug KeyMesh itself, and `/metrics` describes each: ' +
      `${internal.map(({ name }) => code(name)).join(', ')}.`
  ].join('\n\n')
}

/** Omits what the page says once for all metrics: the node, and the values of a boolean. */
function metricItem({ name, type, labels, help }: (typeof METRICS)[number]): Item {
  const series = code(labels.length > 0 ? `${name}{${labels.join(',')}}` : name)
  const term = type === 'histogram' ? `${series} (histogram)` : series
  return { term, text: help.replace(/ (on|of) this node(?!')| \(1\),? or not \(0\)/g, '') }
}

/** Explains an option once at the top if it has the same help in several families. */
function formatCommands(): string {
  const families = [...Map.groupBy(COMMANDS, ({ name }) => name.replace(/ .*/, ''))]
  const options = families.map(([, commands]) =>
    commands.flatMap(itemsOf).filter(({ flag }) => flag)
  )
  const common = [...Map.groupBy(options.flat(), ({ flag }) => flag).values()]
    .filter((uses) => new Set(uses.map(({ text }) => text)).size === 1)
    .flatMap((uses) => uses.slice(0, 1))
    .filter((item) => options.filter((items) => includes(items, item)).length > 1)
    .filter(({ text }) => !EXPLAINED.test(text))
  const texts = new Map(
    families.map(([family, commands]) => [family, formatFamily(family, commands, common)])
  )
  const sections = Object.entries(SECTIONS).flatMap(([heading, names]) => [
    `### ${heading.replace(':', '')}`,
    ...names.map((name) => texts.get(name))
  ])
  return [formatList(common), ...sections].join('\n\n')
}

/** Formats the commands that begin with `family`, and explains the options that they share once. */
function formatFamily(
  family: string,
  commands: readonly CliCommand[],
  common: readonly Item[]
): string {
  const page = PAGES[family]
  const uses = Map.groupBy(commands.flatMap(itemsOf), (item) => formatList([item]))
  const shared = [...uses.values()]
    .flatMap((items) => items.slice(1, 2))
    .filter((item) => !EXPLAINED.test(item.text) && !includes(common, item))
  return [
    `#### keymesh ${family}`,
    ...(page === undefined ? [] : [`See [${page.split('#')[0]}](../${page}).`]),
    ...commands.map((command) =>
      formatCommand(command, page !== undefined, [...common, ...shared])
    ),
    ...(shared.length > 0 ? ['These commands share:', formatList(shared)] : [])
  ].join('\n\n')
}

/** The items in `shared` appear only in the synopsis. */
function formatCommand(command: CliCommand, isBrief: boolean, shared: readonly Item[]): string {
  const { name, args = [], summary, description } = command
  const items = itemsOf(command)
  const own = items.filter((item) => !EXPLAINED.test(item.text) && !includes(shared, item))
  const flags = items.filter((item) => !own.includes(item)).flatMap(({ flag }) => flag ?? [])
  const synopsis = [name, ...args.map(([argument]) => argument), ...flags.map((f) => `[${f}]`)]
  // Indented lines of a description have two columns: syntax and meaning.
  const text = isBrief
    ? `${summary.replace(/^./, (first) => first.toUpperCase())}.`
    : markFlags(description).replace(/^ {2}(.+?) {2,}/gm, '- `$1`: ')
  const list = own.length > 0 ? [formatList(own)] : []
  return [`**${code(synopsis.join(' '))}**: ${text}`, ...list].join('\n\n')
}

function itemsOf(command: CliCommand): Item[] {
  const { kind = 'client', args = [] } = command
  const options = optionsOf(command)
  const settings = options.settings.filter(
    (setting) => kind !== 'client' || !CLIENT_SETTINGS.includes(setting)
  )
  return [
    ...args.map(([argument, help]) => ({ term: code(argument), text: markFlags(help) })),
    ...options.flags.map(flagItem),
    ...settings.map(settingItem)
  ]
}

function includes(items: readonly Item[], item: Item): boolean {
  return items.some(({ term, text }) => term === item.term && text === item.text)
}

/** Names only the tools that do not simply copy. */
function formatToolRules(rows: readonly Row[]): string {
  const tools = [...READERS, ...WRITERS].map(code)
  const items = rows.map(([title, ...sides]) => {
    const cells = sides.flat()
    const exceptions = [...Map.groupBy(tools, (_, i) => cells[i] ?? 'copies')].flatMap(
      ([cell, names]) => {
        const subject = names.length === tools.length ? 'all tools' : names.join(', ')
        return cell === 'copies' ? [] : `${TOOL_EXCEPTIONS[cell]} ${subject}`
      }
    )
    return { term: `**${title}**`, text: exceptions.join('; ') }
  })
  return formatList(items.filter(({ text }) => text !== ''))
}

function formatRedisCommands(): string {
  const commands = allCommands(new CommandTable(scriptCommands(measureNothing)).specs.values())
  const rows = [...Map.groupBy(commands.values(), ({ group }) => group)].map(([group, members]) => {
    const names = members.map(({ name }) => name.toUpperCase()).sort()
    return [group, names.map(code).join(' ')]
  })
  return formatTable(['group', 'commands'], rows)
}

function flagItem({ name, kind, value = '', help, choices }: Setting): Item {
  const optional = kind === 'switch' && choices !== undefined ? `[${choices.join('|')}]` : value
  const argument = kind === 'choice' ? choices?.join('|') : optional
  const flag = `--${kebab(name)} ${argument}`.trim()
  return { flag, term: code(flag), text: markFlags(help) }
}

function settingItem(setting: Setting): Item {
  const item = flagItem(setting)
  return { ...item, term: `${item.term} (${code(variableOf(setting.name))})` }
}

function formatList(items: readonly Item[]): string {
  return items.map(({ term, text }) => `- ${term}: ${text}`).join('\n')
}

function markFlags(text: string): string {
  return text.replace(/--[a-z][\w-]*( auto\b)?|KEYMESH_\w+/g, code)
}
