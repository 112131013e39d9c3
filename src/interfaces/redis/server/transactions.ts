import type { Argv } from '../../../client/redis/reply.ts'
import { isArrayReply, OK, type Reply, statusReply } from '../../../client/redis/reply.ts'
import { fail } from '../engine/arguments.ts'
import { audit, auditRefusal } from './authorization.ts'
import type { Client, Command, Request, Transaction } from './client.ts'
import { commandGroup } from './commands/definition.ts'
import { runLocally } from './dispatch.ts'
import { COMMAND_BYTES_MAX, memoryOf, sizeOf } from './request-parser.ts'

const QUEUED = statusReply('QUEUED')
const NEVER_QUEUED: ReadonlySet<string> = new Set([
  'multi',
  'exec',
  'discard',
  'watch',
  'quit',
  'reset'
])

export const TRANSACTION_COMMANDS: readonly Command[] = commandGroup('transactions', {
  multi: {
    arity: 1,
    flags: ['fast'],
    runLocally: (client) => {
      if (client.transaction !== undefined) fail('ERR MULTI calls can not be nested')
      client.transaction = { requests: [], bytes: 0, memoryBytes: 0, hasFailed: false }
      return OK
    }
  },
  exec: { arity: 1, runLocally: execMixed },
  discard: {
    arity: 1,
    runLocally: (client) =>
      client.transaction === undefined ? fail('ERR DISCARD without MULTI') : discard(client)
  },
  watch: {
    arity: -2,
    keys: [1, -1, 1],
    runLocally: ({ transaction, session, database }, argv) => {
      if (transaction !== undefined) fail('ERR WATCH inside MULTI is not allowed')
      return new Promise((resolve) => session.watch(database, argv.slice(1), resolve))
    }
  },
  unwatch: { arity: 1, runLocally: discard }
})

export function isQueued({ command }: Request): boolean {
  return !NEVER_QUEUED.has(command.name)
}

export function enqueue(transaction: Transaction, request: Request): Reply {
  if (request.command.flags.includes('no_multi'))
    fail('ERR Command not allowed inside a transaction')
  transaction.bytes += sizeOf(request.argv)
  if (transaction.bytes > COMMAND_BYTES_MAX) {
    fail(`ERR the transaction has ${transaction.bytes} bytes; the maximum is ${COMMAND_BYTES_MAX}`)
  }
  transaction.memoryBytes += memoryOf(request.argv)
  transaction.requests.push(request)
  return QUEUED
}

/** Whether the executor can run the whole transaction, so that `EXEC` can be pipelined. */
export function isDataOnly({ hasFailed, requests }: Transaction): boolean {
  return !hasFailed && requests.every(({ command }) => command.runLocally === undefined)
}

/** Writes an audit line for each command of a transaction, or a single one for its refusal. */
export function auditAll(
  client: Client,
  exec: Request,
  requests: readonly Request[],
  reply: Reply | undefined
): void {
  if (!client.server.access.isActive || auditRefusal(client, exec, requests, reply)) return
  for (const [at, request] of requests.entries()) {
    audit(client, request, reply !== undefined && isArrayReply(reply) ? reply[at] : reply)
  }
}

function discard(client: Client): Reply {
  client.transaction = undefined
  client.session.unwatch()
  return OK
}

/**
 * Runs the data commands atomically, and then the commands that this node handles locally. `SELECT`
 * runs in both passes.
 */
async function execMixed(client: Client, argv: Argv): Promise<Reply> {
  const { requests, hasFailed } = client.transaction ?? fail('ERR EXEC without MULTI')
  client.transaction = undefined
  if (hasFailed) {
    client.session.unwatch()
    fail('EXECABORT Transaction discarded because of previous errors.')
  }
  const remote = requests.filter(
    ({ command }) => command.runLocally === undefined || command.name === 'select'
  )
  const result = await new Promise<Reply>((resolve) =>
    client.session.exec(
      client.database,
      remote.map(({ argv }) => argv),
      resolve
    )
  )
  if (!isArrayReply(result)) {
    const command = client.server.commands.get('exec') as Command
    const exec = { command, argv, database: client.database, number: client.requestCount }
    auditAll(client, exec, remote, result)
    return result
  }
  const replies: Reply[] = []
  let next = 0
  for (const request of requests) {
    let reply = request === remote[next] ? result[next++] : undefined
    if (request.command.runLocally !== undefined) reply = await runLocally(client, request)
    else audit(client, { ...request, database: client.database }, reply)
    replies.push(reply ?? null)
  }
  return replies
}
