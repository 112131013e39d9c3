import { type Code, errorOf, failure, KeyMeshError } from '../base/protocol/errors.ts'

/**
 * Builds the error for an unfinished restore, undo or import. The outcome is unknown, as some keys
 * may be written. `forbidden` and `invalid_argument` keep their code: a rerun would not help.
 */
export function incomplete(
  work: 'restore' | 'undo' | 'import',
  cause: unknown,
  signal: AbortSignal,
  remedy = 'run it again to finish it'
): unknown {
  const advice = `the ${work} is incomplete; ${remedy}`
  if (signal.aborted) return errorOf(failure('unknown_outcome', advice, 'unknown'), { cause })
  if (!(cause instanceof KeyMeshError)) return cause
  if (cause.code === 'forbidden' || cause.code === 'invalid_argument') {
    return errorOf(failure(cause.code, `the ${work} is incomplete: ${cause.message}`), { cause })
  }
  const message = `${advice}. The cause: ${cause.message}`
  return errorOf(failure(cause.code as Code, message, 'unknown'), { cause })
}
