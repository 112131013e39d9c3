import { errorOf, failure, invalid } from '../../base/protocol/errors.ts'
import type { Connector } from './connector.ts'

/** Checks the `token` option of `connect`, or its result. Null means that nobody is logged in. */
export async function readToken(
  option: unknown,
  connector: Connector,
  timeoutMs: number,
  signal: AbortSignal | undefined
): Promise<string | null> {
  let stop = (): void => {}
  const token = await new Promise((resolve, reject) => {
    const onAbort = (): void => reject(signal?.reason)
    const stopTimer = connector.timers.after(timeoutMs, () =>
      reject(errorOf(failure('unavailable', `the token function took over ${timeoutMs} ms`)))
    )
    stop = () => {
      stopTimer()
      signal?.removeEventListener('abort', onAbort)
    }
    signal?.addEventListener('abort', onAbort)
    Promise.resolve(typeof option === 'function' ? option() : option).then(resolve, reject)
  }).finally(() => stop())
  return token === null && typeof option === 'function' ? null : checkTokenText(token, connector)
}

export function checkTokenText(token: unknown, { checkToken }: Connector): string {
  if (typeof token !== 'string')
    throw invalid('token must be a string, or a function that returns one')
  checkToken(token.trim())
  return token.trim()
}
