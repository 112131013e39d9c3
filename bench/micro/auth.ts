import { assert } from '../../src/base/platform/assert.ts'
import { realClock, realTimers } from '../../src/base/platform/system.ts'
import { EMPTY_POLICY, POLICY } from '../../src/base/protocol/access/policy.ts'
import { utf8 } from '../../src/base/protocol/bytes.ts'
import type { ClusterMap } from '../../src/base/protocol/cluster-map.ts'
import { encodeCommand } from '../../src/base/protocol/command.ts'
import type { Request } from '../../src/base/protocol/request.ts'
import { publicKeyOf, sha256 } from '../../src/client/auth/cryptography.ts'
import { formatToken } from '../../src/client/auth/token.ts'
import { AccessControl } from '../../src/core/auth/access-control.ts'
import type { Caller } from '../../src/core/auth/caller.ts'
import { actionOfCall } from '../../src/core/auth/rules.ts'
import { ClientGuard } from '../../src/core/server/access/client-guard.ts'
import { isSameHeader } from '../../src/interfaces/http/access/credentials.ts'
import { repeated, type Section, timed, type Work } from './measure.ts'

// The permission check of one request, for a user who has logged in.

const SECRET = sha256('bench')
const TOKEN = formatToken({ identity: publicKeyOf(SECRET), secret: SECRET })
const PUT = { type: 'put', key: utf8('tenant/0/012345'), value: new Uint8Array(100) } as const
const REQUEST: Request = {
  id: 1,
  kind: 'mutate',
  clusterId: '',
  group: 1,
  epoch: 1,
  timeoutMs: 1,
  consistency: 'strong',
  minApplied: 0,
  principal: '',
  trace: '',
  body: encodeCommand({
    session: 'ab'.repeat(16),
    seq: 1,
    ackedUpTo: 0,
    knownApplied: 1,
    operation: PUT
  })
}

function logIn(prefixes: number): { readonly access: AccessControl; readonly caller: Caller } {
  const write = Array.from({ length: prefixes }, (_, i) => utf8(`tenant/${i}/`))
  const roles = [{ name: 'app', read: [], write, lock: [], monitor: false, admin: false }]
  const users = [{ name: 'ada', roles: ['app'], token: { hash: sha256(SECRET), expiresAt: 0 } }]
  const policy = POLICY.encode({ ...EMPTY_POLICY, identityKeys: [SECRET], roles, users })
  const dates = { time: Date.now, clockOffsetMs: () => 0 }
  const access = new AccessControl({ clock: realClock, timers: realTimers, ...dates })
  access.onMap({ epoch: 1, policy } as ClusterMap)
  let caller: Caller | undefined
  access.login(TOKEN, { address: '', via: 'client' }, (result) => {
    if (result.ok) caller = result.caller
  })
  assert(caller !== undefined, 'the login failed')
  return { access, caller }
}

function checks(prefixes: number): Work[] {
  const { access, caller } = logIn(prefixes)
  const refuse = () => assert(false, 'the put was refused')
  const guard = new ClientGuard({ peer: '', access, caller, refuse, hasOnlyHttpRights: false })
  const header = `Bearer ${TOKEN}`
  const authorize = () => caller.authorize(actionOfCall({ kind: 'mutate', operation: PUT }))
  return [
    repeated(`${prefixes} prefixes: check`, authorize),
    repeated(
      `${prefixes} prefixes: compare the HTTP header, check`,
      () => isSameHeader(header, header) && authorize()
    ),
    repeated(`${prefixes} prefixes: decode a client's put, check, replace its session`, () =>
      guard.admit(REQUEST)
    )
  ]
}

export function authSections(seconds: number): Section[] {
  return [timed('Permissions: a put of 100 bytes', [3, 1_000].flatMap(checks), seconds)]
}
