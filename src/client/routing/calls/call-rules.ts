// The parts from which the rules of calls are built.

import type { Operation } from '../../../base/protocol/commands/command.ts'
import { keyOf } from '../../../base/protocol/commands/operations.ts'
import { type GroupId, SYSTEM_GROUP } from '../../../base/protocol/ids.ts'
import type { Reply, RequestKind } from '../../../base/protocol/links/request.ts'
import { ELECTION_MS } from '../../../base/protocol/timing.ts'
import type { GroupRoute } from './call.ts'
import type { CallKind } from './types.ts'

/** The longest wait before a call first looks for another node. Its request stays valid. */
export const HEDGE_MS = ELECTION_MS
/** For long polls, and for calls that name their node. */
export const NEVER = Number.POSITIVE_INFINITY
const EMPTY = new Uint8Array(0)

export const ownGroup = ({ group }: { readonly group: GroupId }): GroupId => group
export const ownKey = ({ key }: { readonly key: Uint8Array }): Uint8Array => key
export const ownBody = ({ body }: { readonly body: Uint8Array }): Uint8Array => body

export const COMMAND = {
  request: 'mutate',
  load: 'mutate',
  hedgeMs: HEDGE_MS,
  target: (call: { readonly operation: Operation; readonly group?: GroupId | undefined }) =>
    call.group ?? keyOf(call.operation) ?? SYSTEM_GROUP,
  encode: () => undefined
} as const

/** The usual rule of a read. Without further fields, it asks the system group and has no body. */
export function read(request: RequestKind, hedgeMs = HEDGE_MS) {
  return { request, load: 'get', hedgeMs, target: () => SYSTEM_GROUP, encode: () => EMPTY } as const
}

export function decoded<Kind extends CallKind, Fields>(
  kind: Kind,
  decode: (body: Uint8Array) => Fields
) {
  return ({ body, applied }: Reply, { group }: GroupRoute) =>
    ({ ok: true, kind, group, applied, ...decode(body) }) as const
}

export function raw<Kind extends CallKind>(kind: Kind) {
  return ({ body, applied }: Reply, { group }: GroupRoute) =>
    ({ ok: true, kind, body, group, applied }) as const
}
