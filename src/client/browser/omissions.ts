import { panic } from '../../base/platform/assert.ts'
import { invalid } from '../../base/protocol/errors.ts'

// Replaces the modules that the browser build omits to stay small.

export const INTERNAL_CODECS = {}

export const INTERNAL_CALLS = {}

export const readViewHealth = () => ({})

/** Only the omitted operations change a setting, and only nodes encode a cluster map. */
export const settingsSince = (): never => panic('the browser build has no table of settings')
export const encodedByName = settingsSince

export const openSnapshot = (): Promise<never> =>
  Promise.reject(invalid('the browser build has no snapshots; use getMany() or transaction()'))

/** Many browsers lack `ArrayBuffer.prototype.transfer`. */
export const freeBufferOf = (): void => {}

export const TRACKS_CALLBACKS = false

export class CallbackContext {
  readonly run = <A, R>(start: (argument: A) => R, argument: A): R => start(argument)
  readonly stopObserving = (): void => {}
  readonly end = (): void => {}
}

export const enclosingCallback = (): undefined => undefined
export const leftCallback = enclosingCallback
export const outsideTransactions = <R>(run: () => R): R => run()
export const detached = <F>(run: F): F => run

export const enclosingAttempt = enclosingCallback
export const awaitedByTransaction = <T>(_context: unknown, call: T): T => call
export const runNested = (): never => panic('no call joins a transaction in the browser build')
export const joinRead = runNested
export const joinScan = runNested
export const joinTxn = runNested
