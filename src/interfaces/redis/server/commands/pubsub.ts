import { spanOfPrefix } from '../../../../base/protocol/reads/scan.ts'
import { toBytes } from '../../../../client/redis/byte-string.ts'
import { channelName } from '../../../../client/redis/key-layout.ts'
import type { Argv, ByteString, Reply } from '../../../../client/redis/reply.ts'
import type { Action, Need } from '../../../../core/auth/permissions.ts'
import { commandName, fail, SYNTAX_ERROR } from '../../engine/arguments.ts'
import { literalPrefix, matchesGlob } from '../../engine/glob.ts'
import { subcommands } from '../../engine/subcommands.ts'
import type { SubscriptionKind } from '../../evaluation/call-subscriptions.ts'
import { keyOfEvent } from '../../evaluation/keyspace-events.ts'
import { authorize } from '../authorization.ts'
import type { Client, LocalResult } from '../client.ts'
import { isSentinelChannel } from '../sentinel-events.ts'
import { SUBSCRIPTION_PREFIXES } from '../subscriptions.ts'
import { commandGroup, type Queries } from './definition.ts'
import { isReplicaConnection } from './discovery.ts'

const SUBSCRIPTIONS_MAX = 100_000
const NAME_BYTES_MAX = 8_192
const KINDS = Object.keys(SUBSCRIPTION_PREFIXES) as SubscriptionKind[]

export const PUBSUB_COMMANDS = [
  ...KINDS.flatMap((kind) =>
    commandGroup('pubsub', {
      [`${SUBSCRIPTION_PREFIXES[kind]}subscribe`]: {
        arity: -2,
        flags: ['pubsub', 'no_multi'],
        runLocally: (client, argv) => subscribe(client, kind, argv)
      },
      [`${SUBSCRIPTION_PREFIXES[kind]}unsubscribe`]: {
        arity: -1,
        flags: ['pubsub', 'no_multi'],
        runLocally: (client, argv) => unsubscribe(client, kind, argv)
      }
    })
  ),
  ...commandGroup('pubsub', {
    pubsub: {
      arity: -2,
      runLocally: subcommands<Client, LocalResult>({
        channels: [-2, (client, args) => activeNames(client, 'channel', args)],
        numpat: [2, patternCount],
        numsub: [-2, (client, names) => subscriberCounts(client, 'channel', names)],
        shardchannels: [-2, (client, args) => activeNames(client, 'shard', args)],
        shardnumsub: [-2, (client, names) => subscriberCounts(client, 'shard', names)]
      })
    }
  })
]

export const PUBSUB_QUERIES: Queries = Object.assign(
  {
    subscriptions: ({ subscriptions }, channels) => subscriptions.rows(channels)
  } satisfies Queries,
  ...KINDS.map(
    (kind): Queries => ({
      [`${kind}-names`]: ({ subscriptions }, [pattern = '*']) =>
        [...subscriptions.of(kind).keys()].filter((name) => matchesGlob(pattern, name)),
      [`${kind}-counts`]: ({ subscriptions }, names) => [
        names.map((name) => subscriptions.of(kind).get(name)?.size ?? 0)
      ]
    })
  )
)

function subscribe(client: Client, kind: SubscriptionKind, argv: Argv): undefined {
  const { caller, link, server } = client
  const names = argv.slice(1)
  checkLimits(client, names)
  const command = commandName(argv)
  const action = readAction(command, kind, names)
  authorize(client, action)
  caller.record(action, 'ok', client.requestId())
  for (const name of names) {
    // Stop if the connection was closed, which happens when the client reads the confirmations
    // below too slowly.
    if (!server.clients.has(client.id)) return
    if (!client.subscriptions[kind].has(name)) {
      const remove = server.subscriptions.add(kind, name, link)
      const stopEvents = isSentinelChannel(name) ? server.sentinelEvents.subscribe() : undefined
      const stopWatching = caller.onRevoked(
        readAction(command, kind, [name]),
        () => link.disconnect('revoked'),
        client.requestId()
      )
      client.subscriptions[kind].set(name, () => {
        remove()
        stopEvents?.()
        stopWatching()
      })
    }
    link.push([command, name, countFor(client, kind)])
  }
}

function checkLimits(client: Client, names: Argv): void {
  if (client.subscriptionCount + names.length > SUBSCRIPTIONS_MAX) {
    fail(`ERR a connection can have at most ${SUBSCRIPTIONS_MAX} subscriptions`)
  }
  const long = names.find(({ length }) => length > NAME_BYTES_MAX)
  if (long !== undefined)
    fail(`ERR the channel name has ${long.length} bytes; the maximum is ${NAME_BYTES_MAX}`)
}

function unsubscribe(client: Client, kind: SubscriptionKind, argv: Argv): undefined {
  const subscribed = client.subscriptions[kind]
  const names = argv.length > 1 ? argv.slice(1) : [...subscribed.keys()]
  if (names.length === 0) client.link.push([commandName(argv), null, countFor(client, kind)])
  for (const name of names) {
    subscribed.get(name)?.()
    subscribed.delete(name)
    client.link.push([commandName(argv), name, countFor(client, kind)])
  }
}

/** Redis counts shard channels separately from the other subscriptions. */
function countFor({ subscriptions }: Client, kind: SubscriptionKind): number {
  const { channel, pattern, shard } = subscriptions
  return kind === 'shard' ? shard.size : channel.size + pattern.size
}

async function activeNames(
  { server, caller, link }: Client,
  kind: SubscriptionKind,
  args: Argv
): Promise<ByteString[]> {
  if (args.length > 1) fail(SYNTAX_ERROR)
  const names = new Set(await server.executor.queryNodes<ByteString>([`${kind}-names`, ...args]))
  return [...names].filter((name) => {
    const named = keyOfEvent(name, undefined)
    return caller.check([needOf(kind, name)]) === undefined && (!named || link.mayRead(named))
  })
}

// Cluster clients add up the counts of all nodes, or of all masters. Both sums are right if the
// master counts the whole cluster, as any node does for other clients, and the replicas report 0.

async function patternCount(client: Client): Promise<number> {
  return (await isReplicaConnection(client)) ? 0 : (await activeNames(client, 'pattern', [])).length
}

async function subscriberCounts(
  client: Client,
  kind: SubscriptionKind,
  names: Argv
): Promise<Reply> {
  authorize(client, readAction('pubsub', kind, names))
  if (await isReplicaConnection(client)) return names.flatMap((name) => [name, 0])
  const nodes = await client.server.executor.queryNodes<number[]>([`${kind}-counts`, ...names])
  return names.flatMap((name, at) => [
    name,
    nodes.reduce((sum, counts) => sum + (counts[at] ?? 0), 0)
  ])
}

function readAction(command: string, kind: SubscriptionKind, names: Argv): Action {
  return {
    call: command.toUpperCase(),
    category: 'read',
    needs: names.filter((name) => !isSentinelChannel(name)).map((name) => needOf(kind, name))
  }
}

/** A pattern needs the permission for everything that starts with its literal prefix. */
function needOf(kind: SubscriptionKind, name: ByteString): Need {
  if (kind !== 'pattern') return { permission: 'read', key: toBytes(channelName(name)) }
  const prefix = channelName(literalPrefix(name))
  return { permission: 'read', span: spanOfPrefix(new Uint8Array(toBytes(prefix))) }
}
