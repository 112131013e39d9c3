import { invalid } from '../../base/protocol/errors.ts'
import type { CallContext } from '../operations/call-context.ts'
import { enclosingCallback } from '../operations/callback-context.ts'

/** Whether the running code belongs to the callback of one of the client's transactions. */
export const isInTransaction = (context: CallContext): boolean =>
  enclosingCallback(context) !== undefined

/** For a call that cannot join a transaction. Throws invalid_argument inside a callback. */
export function refuseInTransaction(context: CallContext, call: string): void {
  if (!isInTransaction(context)) return
  throw invalid(
    `${call}() was called in the callback of a transaction, but cannot be part of the ` +
      'transaction; read and write through tx, or wrap the call in kv.outsideTransaction() to ' +
      'make it separately in every attempt'
  )
}
