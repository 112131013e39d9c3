import { ListenError, listenFailureOf } from '../base/transport/errors.ts'
import { InvalidOptions, TemporaryFailure } from './options.ts'

/**
 * Awaits `opening`. Its error becomes InvalidOptions if permission was denied, and otherwise
 * TemporaryFailure.
 */
export async function awaitListening<T>(address: string, opening: Promise<T>): Promise<T> {
  try {
    return await opening
  } catch (cause) {
    const error =
      cause instanceof ListenError ? cause : new ListenError([listenFailureOf(address, cause)])
    const isForbidden = error.failures.every(({ problem }) => problem === 'not-permitted')
    const ErrorClass = isForbidden ? InvalidOptions : TemporaryFailure
    throw new ErrorClass(error.message, { cause: error })
  }
}
