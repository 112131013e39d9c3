import { invalid } from '../../base/protocol/errors.ts'
import type { Runtime } from '../api/api.ts'
import type { CallContext } from '../operations/call-context.ts'
import { checkInteger, checkNames, checkSignal, describeArgument } from './arguments.ts'
import { onAbort } from './promises.ts'

/** The longest delay that `setTimeout` supports, almost 25 days. */
export const DELAY_MS_MAX = 0x7fff_ffff

export function runtimeOf(deps: Pick<CallContext, 'clock' | 'timers' | 'random'>): Runtime {
  const { clock, timers } = deps
  const random = deps.random.fork('runtime')
  return {
    now: () => clock.wall(),
    monotonic: () => clock.monotonic(),
    sleep: (ms, options = {}) =>
      new Promise((resolve, reject) => {
        checkNames(options, ['signal'])
        const signal = checkSignal(options.signal)
        signal?.throwIfAborted()
        const cancel = timers.after(checkDelay(ms), () => {
          stopListening()
          resolve()
        })
        const stopListening = onAbort(signal, (reason) => {
          cancel()
          reject(reason)
        })
      }),
    after: (ms, run) => {
      if (typeof run !== 'function')
        throw invalid('the second argument of after() must be a function')
      return timers.after(checkDelay(ms), run)
    },
    random: () => (random.below(2 ** 21) * 2 ** 32 + random.below(2 ** 32)) / 2 ** 53,
    randomBytes: (length) => random.bytes(checkInteger(length ?? null, 'length', 0) as number)
  }
}

/** A negative delay counts as 0, because it usually is the time left until a past deadline. */
export function checkDelay(ms: unknown): number {
  if (typeof ms === 'number' && ms <= DELAY_MS_MAX) return Math.max(0, ms)
  throw invalid(
    `the delay must be a number of at most ${DELAY_MS_MAX} ms, not ${describeArgument(ms)}`
  )
}
