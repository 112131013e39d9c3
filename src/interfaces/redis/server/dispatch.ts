import { type Argv, errorReply, type Reply, ReplyError } from '../../../client/redis/reply.ts'
import { commandName, fail, failArity } from '../engine/arguments.ts'
import { hasValidArity } from '../engine/command.ts'
import type { OnReply } from '../executor/api.ts'
import { audit, authorizeRequest } from './authorization.ts'
import type { Client, Command, LocalResult, Request } from './client.ts'
import { SCRIPT_FLUSH } from './commands/server.ts'
import { UNSUPPORTED_COMMANDS } from './commands/unsupported.ts'

const SUBSCRIBER_COMMANDS = /^([ps]?(un)?subscribe|ping|quit|reset)$/
const ECHOED_BYTES_MAX = 128

/** Finds the command, and throws a ReplyError unless the client may send it now. */
export function checkRequest(client: Client, argv: Argv): Request {
  const name = commandName(argv)
  const isScriptFlush = name === 'script' && argv[1]?.toLowerCase() === 'flush'
  const command = isScriptFlush
    ? SCRIPT_FLUSH
    : (client.server.commands.get(name) ?? failUnknown(argv))
  if (!hasValidArity(command, argv)) failArity(name)
  const request = { command, argv, database: client.database, number: ++client.requestCount }
  authorizeRequest(client, request)
  if (client.isInSubscriberMode && !SUBSCRIBER_COMMANDS.test(name)) {
    const allowed = '(P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET'
    fail(`ERR Can't execute '${name}': only ${allowed} are allowed in this context`)
  }
  return request
}

/**
 * Rejects an unsupported command. The error must say "unknown command", because some clients detect
 * a missing feature by these words.
 */
function failUnknown(argv: Argv): never {
  const advice = UNSUPPORTED_COMMANDS.get(commandName(argv))
  const start = `ERR unknown command '${argv[0]?.slice(0, ECHOED_BYTES_MAX)}'`
  return fail(`${start}: KeyMesh does not support it${advice === undefined ? '' : `; ${advice}`}`)
}

/**
 * Runs and audits a command that this node answers itself. A thrown ReplyError becomes an error
 * reply.
 */
export function runLocally(client: Client, request: Request): LocalResult {
  const finish = (reply: Reply | undefined) => {
    audit(client, request, reply)
    return reply
  }
  try {
    const result = request.command.runLocally?.(client, request.argv)
    return result instanceof Promise ? result.catch(replyForError).then(finish) : finish(result)
  } catch (error) {
    return finish(replyForError(error))
  }
}

/** Runs a local command, such as `INFO`, that a script of the client has called. */
export function runForScript(client: Client, argv: Argv, done: OnReply): void {
  const command = client.server.commands.get(commandName(argv)) as Command
  const request = { command, argv, database: client.database, number: client.requestCount }
  void Promise.resolve(runLocally(client, request)).then((reply) => done(reply ?? null))
}

/** Any error other than a ReplyError is a bug, and is thrown again. */
export function replyForError(error: unknown): Reply {
  if (error instanceof ReplyError) return errorReply(error.message)
  throw error
}
