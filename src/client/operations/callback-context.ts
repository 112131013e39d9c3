// Tells which transaction callbacks the running code belongs to. The browser build omits this file,
// because browsers have no asynchronous context.

import { AsyncLocalStorage } from 'node:async_hooks'
import process from 'node:process'
import { RELEASE } from '../../base/platform/release.ts'

export interface RunningCallback {
  /** Identifies the client of the transaction. */
  readonly context: object
  /** Gets the rejections that the callback's code has left unhandled. */
  onUnhandled(error: unknown): void
}

/** In both lists, the innermost callback is the last. */
interface Surroundings {
  readonly enclosing: readonly CallbackContext[]
  /** The callbacks that the code has left through `outsideTransactions`. */
  readonly left: readonly CallbackContext[]
}

/** Whether a call can be traced to the callback that has made it. */
export const TRACKS_CALLBACKS: boolean = true

const STORAGE = Symbol.for(`keymesh.callbacks.${RELEASE}`)
/** It is kept on `process`, so that the layers of all copies of the package see the same one. */
const storage: AsyncLocalStorage<Surroundings> =
  Reflect.get(process, STORAGE) ?? new AsyncLocalStorage()
Reflect.set(process, STORAGE, storage)

let observers = 0
let isListening = false
const FLAGS = [process.env.NODE_OPTIONS, ...process.execArgv].join(' ')
const REJECTION_MODE = FLAGS.match(/(?<=--unhandled[-_]rejections[= ]+"?)[\w-]+/g)?.at(-1)
/** In the other modes, only a listener learns of a rejection. */
const RAISES_REJECTIONS = [undefined, 'throw', 'strict'].includes(REJECTION_MODE)

/** The asynchronous context of one run of a callback, which includes all tasks that it starts. */
export class CallbackContext {
  /** Undefined after `end`, because a timer or socket can keep its context for ever. */
  callback: RunningCallback | undefined
  #isObserving = true

  constructor(callback: RunningCallback) {
    this.callback = callback
    // These only observe. The process handles a rejection, or ends, as it would without them.
    if (observers++ === 0) process.on('uncaughtExceptionMonitor', onUncaught)
    if (!RAISES_REJECTIONS || process.listenerCount('unhandledRejection') > 0) listen()
  }

  run<A, R>(start: (argument: A) => R, argument: A): R {
    const { enclosing = [], left = [] } = storage.getStore() ?? {}
    const surroundings = { enclosing: [...running(enclosing), this], left: running(left) }
    return storage.run(surroundings, start, argument)
  }

  /** Call as soon as a rejection no longer matters, because the callback may never end. */
  stopObserving(): void {
    if (!this.#isObserving) return
    this.#isObserving = false
    if (--observers > 0) return
    process.off('uncaughtExceptionMonitor', onUncaught)
    stopListening()
  }

  end(): void {
    this.callback = undefined
  }
}

/** The innermost callback of a client that the running code belongs to. */
export function enclosingCallback(context: object): RunningCallback | undefined {
  return storage.getStore()?.enclosing.findLast((it) => it.callback?.context === context)?.callback
}

/** The outermost callback of a client that has called `outsideTransactions`, and may await it. */
export function leftCallback(context: object): RunningCallback | undefined {
  return storage.getStore()?.left.find((it) => it.callback?.context === context)?.callback
}

/** Calls `run` so that neither its calls nor those of its tasks belong to a transaction. */
export function outsideTransactions<R>(run: () => R): R {
  const current = storage.getStore()
  if (current === undefined) return run()
  return storage.run({ enclosing: [], left: running([...current.left, ...current.enclosing]) }, run)
}

/**
 * Wraps a function that starts timers or opens sockets. Those serve all callers, and so must not
 * inherit the callback of the first.
 */
export function detached<A extends unknown[], R>(run: (...args: A) => R): (...args: A) => R {
  return (...args) => (storage.getStore() === undefined ? run(...args) : storage.exit(run, ...args))
}

function running(contexts: readonly CallbackContext[]): readonly CallbackContext[] {
  return contexts.filter(({ callback }) => callback !== undefined)
}

function onUncaught(error: unknown, origin: string): void {
  if (origin === 'unhandledRejection') report(error)
}

function report(error: unknown): void {
  running(storage.getStore()?.enclosing ?? [])
    .at(-1)
    ?.callback?.onUnhandled(error)
}

/** Test runners ignore a rejection if they see another listener, so ours leave while theirs run. */
function listen(): void {
  if (isListening) return
  isListening = true
  process.prependListener('unhandledRejection', beforeOtherListeners)
  process.on('unhandledRejection', listen)
}

function stopListening(): void {
  isListening = false
  process.off('unhandledRejection', beforeOtherListeners)
  process.off('unhandledRejection', listen)
}

function beforeOtherListeners(error: unknown): void {
  stopListening()
  report(error)
  if (REJECTION_MODE !== 'warn-with-error-code') return
  if (process.listenerCount('unhandledRejection') > 0) return
  // Node.js does this only if it finds no listener, and it has found ours.
  process.emitWarning(Object(error).stack ?? String(error), 'UnhandledPromiseRejectionWarning')
  process.exitCode = 1
}
