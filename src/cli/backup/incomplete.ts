import { type Code, errorOf, failure, KeyMeshError } from '../../protocol/errors.ts'

/**
 * Some keys may have been written, so the outcome is unknown. A refusal keeps its exit code,
 * because another run would not help.
 */
export function incomplete(
  work: 'restore' | 'import',
  cause: unknown,
  signal: AbortSignal
): unknown {
  const advice = `the ${work} is incomplete; run it again to finish it`
  if (signal.aborted) return errorOf(failure('unknown_outcome', advice, 'unknown'), { cause })
  if (!(cause instanceof KeyMeshError)) return cause
  if (cause.code === 'forbidden' || cause.code === 'invalid_argument') {
    return errorOf(failure(cause.code, `the ${work} is incomplete: ${cause.message}`), { cause })
  }
  const message = `${advice}. The cause: ${cause.message}`
  return errorOf(failure(cause.code as Code, message, 'unknown'), { cause })
}
