// Tells which transaction callbacks the running code belongs to. The browser build omits this file,
// because browsers have no asynchronous context.

import { AsyncLocalStorage } from 'node:async_hooks'
import process from 'node:process'

export interface RunningCallback {
  /** Gets the rejections that the callback's code has left unhandled. */
  onUnhandled(error: unknown): void
}

/** The callbacks that enclose the running code. The innermost is the last. */
const contexts = new AsyncLocalStorage<readonly CallbackContext[]>()
const NONE: readonly RunningCallback[] = []
let openContexts = 0
const FLAGS = [process.env.NODE_OPTIONS, ...process.execArgv].join(' ')
const REJECTION_MODE = FLAGS.match(/(?<=--unhandled-rejections[= ])[\w-]+/g)?.at(-1)
/** In these modes only a listener learns of a rejection, and a listener changes nothing else. */
const IGNORES_REJECTIONS = REJECTION_MODE === 'warn' || REJECTION_MODE === 'none'

/** The asynchronous context of one run of a callback, which includes all tasks that it starts. */
export class CallbackContext {
  /** Undefined after `end`, because a timer or socket can keep its context for ever. */
  callback: RunningCallback | undefined

  constructor(callback: RunningCallback) {
    this.callback = callback
    if (openContexts++ > 0) return
    // These only observe. The process handles a rejection, or ends, as it would without them.
    process.on('uncaughtExceptionMonitor', onUncaught)
    if (IGNORES_REJECTIONS || process.listenerCount('unhandledRejection') > 0) listen()
  }

  run<A, R>(start: (argument: A) => R, argument: A): R {
    const outer = contexts.getStore()?.filter(({ callback }) => callback !== undefined) ?? []
    return contexts.run([...outer, this], start, argument)
  }

  end(): void {
    if (this.callback === undefined) return
    this.callback = undefined
    if (--openContexts > 0) return
    process.off('uncaughtExceptionMonitor', onUncaught)
    stopListening()
  }
}

export function runningCallbacks(): readonly RunningCallback[] {
  return contexts.getStore()?.flatMap(({ callback }) => callback ?? []) ?? NONE
}

function onUncaught(error: unknown, origin: string): void {
  if (origin === 'unhandledRejection') report(error)
}

function report(error: unknown): void {
  contexts.getStore()?.at(-1)?.callback?.onUnhandled(error)
}

/** Test runners ignore a rejection if they see another listener, so ours leave while theirs run. */
function listen(): void {
  process.prependListener('unhandledRejection', beforeOtherListeners)
  process.on('unhandledRejection', listen)
}

function stopListening(): void {
  process.off('unhandledRejection', beforeOtherListeners)
  process.off('unhandledRejection', listen)
}

function beforeOtherListeners(error: unknown): void {
  stopListening()
  report(error)
}
