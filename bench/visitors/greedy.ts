import { setTimeout as wait } from 'node:timers/promises'
import { type ConnectOptions, connect, KeyMeshError } from 'keymesh'
import { serve, settingsOf } from '../rig/generator.ts'

// A user who takes locks for a day and never releases them, until the process ends. A job resolves
// to the number of locks once the user has been refused, or has as many as the job asks for.

export interface Greed {
  readonly prefix: string
  readonly locks: number
}

const IN_FLIGHT = 100
const DAY_MS = 24 * 3_600_000
const RETRY_MS = 1_000

const kv = await connect(settingsOf<Pick<ConnectOptions, 'seeds' | 'token'>>())

serve(({ prefix, locks }: Greed) => {
  const { promise, resolve } = Promise.withResolvers<number>()
  let [next, held] = [0, 0]
  const takeLocks = async (): Promise<void> => {
    while (held < locks) {
      try {
        await kv.lock(`${prefix}${next++}`, { ttl: DAY_MS, wait: 0 })
        held++
      } catch (error) {
        if (!(error instanceof KeyMeshError && error.retryable)) throw error
        if (error.code === 'overloaded') resolve(held)
        await wait(RETRY_MS)
      }
    }
    resolve(held)
  }
  for (let i = 0; i < IN_FLIGHT; i++) void takeLocks()
  return promise
})
