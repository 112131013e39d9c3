import { type Code, ConflictError } from '../../base/protocol/errors.ts'
import { hasCode } from './promises.ts'

/** A handler for `catch`, which turns an error with one of the codes into undefined. */
export function ignoring(...codes: readonly Code[]): (error: unknown) => undefined {
  return (error) => {
    if (!hasCode(error, ...codes)) throw error
  }
}

/** Like `Promise.all`, but also waits after a failure, so that no work outlasts its caller. */
export async function allEnded<T>(work: readonly Promise<T>[]): Promise<T[]> {
  await Promise.allSettled(work)
  return await Promise.all(work)
}

/** Resolves with false if the condition of a write did not hold. */
export async function isApplied(write: Promise<unknown>): Promise<boolean> {
  try {
    await write
    return true
  } catch (error) {
    if (error instanceof ConflictError) return false
    throw error
  }
}
