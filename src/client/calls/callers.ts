// Makes the stack of an error name the functions that await the failed call. Capturing a stack when
// each call begins would slow down those that succeed. But in a promise reaction, V8 finds the
// awaiting functions by following the promises, as long as each has only one reaction.

import { appendCurrentStack } from '../../base/platform/stacks.ts'
import { KeyMeshError } from '../../base/protocol/errors.ts'

/**
 * For a callback of a socket or timer: `resolve(rejection(make))` is like `reject(make())`, but
 * calls `make` in a reaction that leads to the callers.
 */
export async function rejection(make: () => unknown): Promise<never> {
  // `resolve` takes one microtask to subscribe to this promise, so wait for two.
  await Promise.resolve().then()
  throw make()
}

/**
 * Adds the callers to an error that was stored, or has passed a promise with several reactions. The
 * application's own errors stay as they are.
 */
export function withCallers(error: unknown): unknown {
  if (error instanceof KeyMeshError) appendCurrentStack(error)
  return error
}

export function throwWithCallers(error: unknown): never {
  throw withCallers(error)
}

/** Like `rejection`, for an error that exists already. */
export const rejectionWith = (error: unknown): Promise<never> => rejection(() => withCallers(error))
