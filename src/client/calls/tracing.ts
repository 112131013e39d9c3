import { throwWithCallers } from './callers.ts'
import '../../base/platform/async-dispose.ts'
import { channel, tracingChannel } from 'node:diagnostics_channel'
import type { LinkObserver } from '../routing/calls/types.ts'

/** What the subscribers of the tracing channel `keymesh:call` receive. */
export interface CallTrace {
  /** The name of the method, such as `put`. */
  readonly call: string
  /** They contain keys and values, so this property is not enumerable, and loggers omit it. */
  readonly args: readonly unknown[]
  /** Set if the call has failed. */
  readonly error?: unknown
}

/** A message of the channel `keymesh:connection`. */
export type ConnectionEvent =
  | { readonly type: 'lost'; readonly node: string; readonly reason: string }
  | { readonly type: 'restored'; readonly node: string }

type Method = (this: unknown, ...args: unknown[]) => unknown

interface TracedMethods {
  readonly prefix?: string
  /** These return an iterator, and all others a promise. */
  readonly iterators?: readonly string[]
  readonly except?: readonly string[]
}

const calls = tracingChannel('keymesh:call')
const connections = channel('keymesh:connection')
const publish = (event: ConnectionEvent): void => connections.publish(event)

/** Publishes the calls of all methods of a class, so that a new method cannot be forgotten. */
export function traceCalls(prototype: object, methods: TracedMethods): void {
  const { prefix = '', iterators = [], except = [] } = methods
  for (const [name, { value }] of Object.entries(Object.getOwnPropertyDescriptors(prototype))) {
    if (typeof value !== 'function' || name === 'constructor' || except.includes(name)) continue
    const method = value as Method
    const trace = iterators.includes(name) ? traceIterator : tracePromise
    const traced: Method = function (...args) {
      if (!calls.hasSubscribers) return method.apply(this, args)
      return trace(prefix + name, args, () => method.apply(this, args) as never)
    }
    Object.defineProperty(prototype, name, { value: traced })
  }
}

export async function tracePromise<R>(
  call: string,
  args: readonly unknown[],
  run: () => Promise<R>
): Promise<R> {
  let result: R | undefined
  // The channel would publish a result that it sees.
  const runHidden = async (): Promise<void> => {
    result = await run()
  }
  const trace = Object.defineProperty({ call }, 'args', { value: args })
  await calls.tracePromise(runHidden, trace).catch(throwWithCallers)
  return result as R
}

/** The trace lasts from the first `next` until the iteration ends. */
function traceIterator<T>(
  call: string,
  args: readonly unknown[],
  open: () => AsyncIterableIterator<T>
): AsyncIterableIterator<T> & AsyncDisposable {
  const iterator = open()
  let trace: PromiseWithResolvers<void> | undefined
  const observe = (step: Promise<IteratorResult<T>>): Promise<IteratorResult<T>> => {
    step.then(({ done }) => done && trace?.resolve(), trace?.reject ?? (() => {}))
    return step.catch(throwWithCallers)
  }
  const end = () =>
    observe(iterator.return?.() ?? Promise.resolve({ done: true, value: undefined }))
  const traced = {
    next: () => {
      if (trace === undefined) {
        trace = Promise.withResolvers()
        const { promise } = trace
        // The caller gets any error from `next`.
        void Promise.allSettled([tracePromise(call, args, () => promise)])
      }
      return observe(iterator.next())
    },
    return: end,
    [Symbol.asyncDispose]: async () => void (await end()),
    [Symbol.asyncIterator]: () => traced
  }
  return traced
}

/** Publishes each link to a node that ends, and each that then comes back. */
export function traceConnections(): LinkObserver {
  const lost = new Set<string>()
  return {
    onUp: (node) => {
      if (lost.delete(node)) publish({ type: 'restored', node })
    },
    onDown: (node, reason) => {
      lost.add(node)
      publish({ type: 'lost', node, reason })
    }
  }
}
