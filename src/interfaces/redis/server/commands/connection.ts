import { TOKEN_PREFIX } from '../../../../client/auth/token.ts'
import { isVisitorToken } from '../../../../client/auth/visitor-token.ts'
import {
  type Argv,
  fieldsReply,
  OK,
  type Reply,
  statusReply
} from '../../../../client/redis/reply.ts'
import type { LoginResult } from '../../../../core/auth/access-control.ts'
import {
  ArgumentReader,
  fail,
  failArity,
  integer,
  parseDatabase,
  SYNTAX_ERROR
} from '../../engine/arguments.ts'
import { REDIS_VERSION } from '../../version.ts'
import { refusalText } from '../authorization.ts'
import type { Client } from '../client.ts'
import { setAttribute } from './clients.ts'
import { commandGroup } from './definition.ts'

const PONG = statusReply('PONG')

export const CONNECTION_COMMANDS = commandGroup('connection', {
  auth: {
    arity: -2,
    flags: ['no_auth', 'no_multi'],
    runLocally: (client, argv) =>
      argv.length > 3 ? fail(SYNTAX_ERROR) : logIn(client, argv.at(-1) as string)
  },
  echo: { arity: 2, flags: ['fast'], runLocally: (_, [, message]) => message },
  hello: { arity: -1, flags: ['no_auth', 'no_multi'], runLocally: hello },
  ping: {
    arity: -1,
    flags: ['fast'],
    runLocally: (client, argv) => {
      if (argv.length > 2) failArity('ping')
      return client.isInSubscriberMode ? ['pong', argv[1] ?? ''] : (argv[1] ?? PONG)
    }
  },
  quit: {
    arity: -1,
    flags: ['no_auth'],
    runLocally: ({ link }) => {
      link.quit()
      return OK
    }
  },
  reset: { arity: 1, flags: ['no_auth'], runLocally: reset },
  select: {
    arity: 2,
    flags: ['fast'],
    runLocally: (client, [, text = '']) => {
      client.database = parseDatabase(text)
      return OK
    }
  }
})

/** The token identifies the user, so a user name is ignored. */
async function logIn(client: Client, token: string): Promise<Reply> {
  const { access, hasToken } = client.server
  // While tokens are not required, accept and ignore a password that is not a token, so that a
  // program can keep sending its old Redis password.
  const isUserToken =
    access.policy.users.length > 0 && (token.includes(TOKEN_PREFIX) || isVisitorToken(token))
  if (!(hasToken || access.isEnabled || isUserToken || client.isLoggedIn)) return OK
  const result = await new Promise<LoginResult>((resolve) =>
    access.login(token, { ...client.caller.origin, requestId: client.requestId() }, resolve)
  )
  if (!result.ok) fail(refusalText(result.failure, 'WRONGPASS'))
  client.setCaller(result.caller)
  return OK
}

async function hello(client: Client, argv: Argv): Promise<Reply> {
  const current = client.isResp3 ? '3' : '2'
  const proto = integer(
    argv[1] ?? current,
    'ERR Protocol version is not an integer or out of range'
  )
  if (proto !== 2 && proto !== 3) fail('NOPROTO unsupported protocol version')
  let token: string | undefined
  let name: string | undefined
  for (const options = new ArgumentReader(argv, 2); options.remaining > 0;) {
    if (options.accept('auth', 2)) token = options.take(2)[1]
    else if (options.accept('setname', 1)) name = options.next()
    else fail('ERR Syntax error in HELLO option; expected AUTH user token or SETNAME name')
  }
  if (token !== undefined) await logIn(client, token)
  if (client.needsLogin)
    fail('NOAUTH Authentication required; send HELLO <proto> AUTH <user> <token>')
  if (name !== undefined) setAttribute(client, 'name', name)
  client.isResp3 = proto === 3
  return fieldsReply({
    server: 'redis',
    version: REDIS_VERSION,
    proto,
    id: client.id,
    mode: 'standalone',
    role: 'master',
    modules: []
  })
}

function reset(client: Client): Reply {
  client.transaction = undefined
  client.session.unwatch()
  client.unsubscribeAll()
  client.setCaller(undefined)
  client.database = 0
  client.isResp3 = false
  client.mutedReplies = 0
  client.hasSentReadOnly = false
  client.attributes.name = ''
  return statusReply('RESET')
}
