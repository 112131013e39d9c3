import { type Failure, failure } from '../../../base/protocol/errors.ts'
import { toBytes } from '../../../client/redis/byte-string.ts'
import { decodeError, isErrorReply, type Reply } from '../../../client/redis/reply.ts'
import { NO_HTTP_TOKEN } from '../../../core/auth/access-control.ts'
import { type Action, isRefusalOf, type Need, needIn } from '../../../core/auth/permissions.ts'
import { fail } from '../engine/arguments.ts'
import { commandKeys } from '../engine/command.ts'
import type { Client, Request } from './client.ts'

// The permissions on keys are checked where a command is evaluated, because a script may use any
// key. This file checks everything else, and writes the audit log.

const ADMIN_SUBCOMMANDS: ReadonlyMap<string, readonly string[]> = new Map([
  ['client', ['kill', 'unblock']],
  ['config', ['set', 'resetstat']],
  ['function', ['delete', 'flush', 'load', 'restore']],
  ['script', ['flush']],
  ['slowlog', ['reset']]
])
const ERROR_CODES: Readonly<Record<string, string>> = {
  unauthenticated: 'NOAUTH',
  forbidden: 'NOPERM'
}
const NO_TOKEN = failure('unauthenticated', 'Authentication required.')
const NO_USER_TOKEN = failure('unauthenticated', `Authentication required; ${NO_HTTP_TOKEN}`)

export function refusalText(
  { code, message }: Failure,
  errorCode = ERROR_CODES[code] ?? 'ERR'
): string {
  return `${errorCode} ${Buffer.from(message).toString('latin1')}`
}

/** Throws a ReplyError if the client may not do this. */
export function authorize(client: Client, action: Action): void {
  const refusal = client.caller.authorize(action, client.requestId())
  if (refusal !== undefined) fail(refusalText(refusal))
}

export function authorizeRequest(client: Client, request: Request): void {
  const { needsLogin, server, caller } = client
  if (!(needsLogin || server.access.isActive) || request.command.flags.includes('no_auth')) return
  if (needsLogin) {
    caller.recordRefusal(actionOf(request), NO_TOKEN, client.requestId())
    fail(refusalText(server.access.lacksHttpToken ? NO_USER_TOKEN : NO_TOKEN))
  }
  if (!client.isLoggedIn) server.access.onTokenlessUse(caller.origin)
  authorize(client, actionOf(request))
}

export function mayMonitor({ caller }: Client): boolean {
  return caller.check([{ permission: 'monitor' }]) === undefined
}

/** `reply` is undefined if the connection ended before the outcome was known. */
export function audit(client: Client, request: Request, reply: Reply | undefined): void {
  const { caller, server } = client
  if (!server.access.isActive) return
  if (request.command.runLocally === undefined && auditRefusal(client, request, [request], reply))
    return
  const action = actionOf(request)
  if (!caller.isAudited(action)) return
  const permission = action.category === 'read' ? 'read' : 'write'
  const needs = storedKeysOf(client, request).map((key): Need => ({ permission, key }))
  const outcome = reply === undefined ? 'unknown_outcome' : isErrorReply(reply) ? 'error' : 'ok'
  caller.record({ ...action, needs }, outcome, client.requestId(request.number))
}

/**
 * Audits the reply to a call if it is a refusal, and returns whether it is. Only its text shows the
 * refused key, which a script or `SORT` need not name. The line has the first of `commands` that
 * does name the key, and otherwise `call`.
 */
export function auditRefusal(
  client: Client,
  call: Request,
  commands: readonly Request[],
  reply: Reply | undefined
): boolean {
  if (reply === undefined || !isErrorReply(reply)) return false
  if (decodeError(reply.text).code !== 'NOPERM') return false
  const message = toBytes(reply.text).toString()
  const record = (request: Request, needs: readonly Need[]): true => {
    const id = client.requestId(request.number)
    client.caller.recordRefusal({ ...actionOf(request), needs }, failure('forbidden', ''), id)
    return true
  }
  const refused = needIn(message)
  if (refused === undefined) return record(call, [])
  for (const request of commands) {
    const needs = storedKeysOf(client, request).map((key) => ({
      permission: refused.permission,
      key
    }))
    const named = needs.find((need) => isRefusalOf(message, need))
    if (named !== undefined) return record(request, [named])
  }
  return record(call, [refused])
}

function storedKeysOf({ server }: Client, { command, argv, database }: Request): Uint8Array[] {
  return commandKeys(command, argv).map((key) => server.executor.storedKey(database, key))
}

export function actionOf({ command, argv }: Request): Action {
  const { name, flags, runLocally } = command
  const subcommand = ADMIN_SUBCOMMANDS.get(name)?.find((word) => word === argv[1]?.toLowerCase())
  if (subcommand !== undefined) {
    return {
      call: `${name} ${subcommand}`.toUpperCase(),
      category: 'change',
      needs: [{ permission: 'admin' }]
    }
  }
  const access = flags.includes('readonly') ? 'read' : 'write'
  return {
    call: name.toUpperCase(),
    category: runLocally === undefined ? access : 'other',
    needs: []
  }
}
