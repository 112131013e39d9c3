import { pairsOf } from '../../../../client/redis/pairs.ts'
import { type Argv, OK, type Reply } from '../../../../client/redis/reply.ts'
import { fail, integerAtLeast, oneOf, SYNTAX_ERROR } from '../../engine/arguments.ts'
import { subcommands } from '../../engine/subcommands.ts'
import { mayMonitor } from '../authorization.ts'
import type { Client, LocalResult, ServerState } from '../client.ts'
import { commandGroup, type Queries, textReply } from './definition.ts'
import { unblock } from './unblock.ts'

// `CLIENT LIST`, `KILL` and `UNBLOCK` cover all nodes, because programs such as BullMQ use the list
// to find their workers.

const ATTRIBUTE_BYTES_MAX = 1_024
const MUTED_REPLIES = { on: 0, skip: 2, off: Number.POSITIVE_INFINITY }
const CLIENT_TYPES = ['normal', 'pubsub', 'master', 'replica', 'slave']

export const CLIENT_COMMANDS = commandGroup('connection', {
  client: {
    arity: -2,
    runLocally: subcommands<Client, LocalResult>({
      getname: [2, ({ attributes }) => attributes.name || null],
      id: [2, ({ id }) => id],
      info: [2, (client) => textReply(lineOf(client))],
      kill: [-3, kill],
      list: [-2, list],
      'no-evict': [3, () => OK],
      'no-touch': [3, () => OK],
      reply: [
        3,
        (client, [mode = '']) => {
          client.mutedReplies = MUTED_REPLIES[oneOf(mode, ['on', 'skip', 'off'])]
          return OK
        }
      ],
      setinfo: [
        4,
        (client, [name = '', value = '']) =>
          setAttribute(client, oneOf(name, ['lib-name', 'lib-ver']), value)
      ],
      setname: [3, (client, [name = '']) => setAttribute(client, 'name', name)],
      unblock: [
        -3,
        (client, [id = '', text = 'timeout']) => {
          const invalid = 'ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR'
          return unblock(client, checkId(id), oneOf(text, ['timeout', 'error'], invalid))
        }
      ]
    })
  }
})

export const CLIENT_QUERIES: Queries = {
  clients: (server, filters) => matching(server, filters).map(lineOf),
  kill: (server, [senderId, skipSender, ...filters]) => {
    const isSender = ({ id }: Client) => String(id) === senderId
    const clients = matching(server, filters).filter(
      (client) => skipSender === 'no' || !isSender(client)
    )
    for (const client of clients) {
      if (isSender(client)) client.link.quit()
      else client.link.disconnect('killed')
    }
    return clients.map(({ id }) => id)
  }
}

export function setAttribute(
  client: Client,
  name: keyof Client['attributes'],
  value: string
): Reply {
  if (/[^!-~]/.test(value))
    fail('ERR Client names cannot contain spaces, newlines or special characters.')
  if (value.length > ATTRIBUTE_BYTES_MAX)
    fail(`ERR the ${name} has ${value.length} bytes; the maximum is ${ATTRIBUTE_BYTES_MAX}`)
  client.attributes[name] = value
  return OK
}

async function list(client: Client, [option, ...values]: Argv): Promise<Reply> {
  const filters = mayMonitor(client) ? [] : ['principal', client.caller.principal]
  if (option !== undefined) {
    const name = oneOf(option, ['id', 'type'])
    filters.push(name, name === 'id' ? values.map(checkId).join(' ') : checkType(values.join(' ')))
  }
  return textReply(
    (await client.server.executor.queryNodes<string>(['clients', ...filters])).join('')
  )
}

async function kill({ id, server }: Client, args: Argv): Promise<Reply> {
  if (args.length === 1) {
    const killed = await server.executor.queryNodes(['kill', String(id), 'no', 'addr', ...args])
    return killed.length > 0 ? OK : fail('ERR No such client')
  }
  if (args.length % 2 !== 0) fail(SYNTAX_ERROR)
  const filters = new Map<string, string>()
  let skipSender = 'yes'
  for (const [option, value] of pairsOf(args)) {
    const name = oneOf(option, ['id', 'type', 'addr', 'laddr', 'user', 'skipme'])
    if (name === 'skipme') skipSender = oneOf(value, ['yes', 'no'])
    else if (name === 'type') filters.set(name, checkType(value))
    else filters.set(name, name === 'id' ? checkId(value) : value)
  }
  return (
    await server.executor.queryNodes(['kill', String(id), skipSender, ...[...filters].flat()])
  ).length
}

function checkId(text: string): string {
  return String(integerAtLeast(text, 1, 'ERR value is not an integer or out of range'))
}

function checkType(text: string): string {
  return oneOf(text, CLIENT_TYPES, `ERR Unknown client type '${text}'`)
}

/** `filters` alternates between the name of a field and its allowed values, separated by spaces. */
function matching({ clients }: ServerState, filters: Argv): Client[] {
  const conditions = pairsOf(filters).map(([name, values]) => ({
    name,
    values: new Set(values.split(' '))
  }))
  return [...clients.values()].filter((client) => {
    const type = client.subscriptionCount > 0 ? 'pubsub' : 'normal'
    const fields: Record<string, unknown> = {
      ...fieldsOf(client),
      type,
      principal: client.caller.principal
    }
    return conditions.every(({ name, values }) => values.has(String(fields[name])))
  })
}

function lineOf(client: Client): string {
  return `${Object.entries(fieldsOf(client))
    .map((field) => field.join('='))
    .join(' ')}\n`
}

/**
 * The client's fields in `CLIENT LIST`. The buffer sizes are always 0, and are listed only because
 * some libraries require them.
 */
function fieldsOf(client: Client): Record<string, string | number> {
  const { server, link, subscriptions, transaction } = client
  const { name, ...library } = client.attributes
  const secondsSince = (time: number) => Math.floor((server.clock.monotonic() - time) / 1_000)
  const flags = [
    client.session.isBlocked && 'b',
    client.subscriptionCount > 0 && 'P',
    client.hasSentReadOnly && 'r',
    transaction && 'x'
  ]
  const buffers = ['qbuf', 'qbuf-free', 'argv-mem', 'rbs', 'rbp', 'obl', 'oll', 'omem', 'tot-mem']
  return {
    id: client.id,
    addr: `${link.remoteHost}:${link.remotePort}`,
    laddr: `${server.host}:${server.port}`,
    fd: -1,
    name,
    age: secondsSince(client.connectedAt),
    idle: secondsSince(client.lastActiveAt),
    flags: flags.filter(Boolean).join('') || 'N',
    db: client.database,
    sub: subscriptions.channel.size,
    psub: subscriptions.pattern.size,
    ssub: subscriptions.shard.size,
    multi: transaction?.requests.length ?? -1,
    watch: client.session.watchedKeyCount,
    'multi-mem': transaction?.memoryBytes ?? 0,
    ...Object.fromEntries(buffers.map((field) => [field, 0])),
    events: 'r',
    cmd: client.lastCommand,
    user: client.userName,
    redir: -1,
    resp: client.isResp3 ? 3 : 2,
    ...library
  }
}
