// The parts from which the rules of calls are built.

import { NO_BYTES } from '../../../base/protocol/bytes.ts'
import type { Operation } from '../../../base/protocol/commands/command.ts'
import { keyOf } from '../../../base/protocol/commands/operations.ts'
import { type GroupId, SYSTEM_GROUP } from '../../../base/protocol/ids.ts'
import type { RequestKind } from '../../../base/protocol/links/request.ts'
import { type Answer, HEDGE_MS } from './call.ts'
import type { CallKind, Served } from './types.ts'

export interface Query {
  readonly kind: CallKind
  readonly group?: GroupId | undefined
  readonly key?: Uint8Array
  readonly body?: Uint8Array
}

export const COMMAND = {
  request: 'mutate',
  hedgeMs: HEDGE_MS,
  target: (call: { readonly operation: Operation; readonly group?: GroupId | undefined }) =>
    call.group ?? keyOf(call.operation) ?? SYSTEM_GROUP,
  encode: () => undefined
} as const

/** The usual rule of a read: its `body` goes to its `group`, its key's, or the system group. */
export function read(request: RequestKind, hedgeMs = HEDGE_MS) {
  const target = ({ group, key }: Query) => group ?? key ?? SYSTEM_GROUP
  return { request, hedgeMs, target, encode: ({ body }: Query) => body ?? NO_BYTES }
}

/** Decodes the body of a reply as the field `name` of the result. */
export function field<Name extends string, T>(name: Name, decode: (body: Uint8Array) => T) {
  return <Kind extends CallKind>({ call, route, reply: { body, applied } }: Answer<Kind>) => {
    const { kind } = call.operation
    const result = { ok: true, kind, group: route.group, applied, [name]: decode(body) }
    return result as Served<Kind> & Record<Name, T>
  }
}

/** Leaves the decoding to the caller. */
export const raw = field('body', (body) => body)
