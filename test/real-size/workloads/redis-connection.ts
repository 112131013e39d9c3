import { setTimeout as wait } from 'node:timers/promises'
import { Redis } from 'ioredis'
import { errorMessage } from '../../../src/base/platform/errors.ts'
import { TortureCluster } from '../../torture/cluster.ts'
import { CALL_MS_MAX } from './workload.ts'

const RETRY_MS = 100
const RETRIED_REPLY = /^(TRYAGAIN|ERR unknown_outcome)/

/** A Redis connection that moves to the next node after a failure. */
export class RedisConnection {
  readonly #addresses: () => readonly string[]
  readonly #password: string
  #redis: Redis | undefined
  #connects = 0
  /** The number of scripts that were sent again, because they failed or got no reply. */
  retries = 0

  /** `addresses` returns HOST:PORT of each node. */
  constructor(addresses: () => readonly string[], password: string = TortureCluster.token) {
    this.#password = password
    this.#addresses = addresses
  }

  /** Sends the script until it gets its result. The script must be idempotent. */
  async evaluate(script: string, keys: readonly string[], args: readonly string[]) {
    const end = performance.now() + CALL_MS_MAX
    for (;;) {
      try {
        this.#redis ??= this.#connect()
        return await this.#redis.eval(script, keys.length, ...keys, ...args)
      } catch (error) {
        const isReply = (error as Error).name === 'ReplyError'
        if (isReply && !RETRIED_REPLY.test(errorMessage(error))) throw error
        if (performance.now() > end) throw error
      }
      this.retries++
      this.close()
      await wait(RETRY_MS)
    }
  }

  close(): void {
    this.#redis?.disconnect()
    this.#redis = undefined
  }

  #connect(): Redis {
    const addresses = this.#addresses()
    const address = addresses[this.#connects++ % addresses.length]
    const options = { retryStrategy: null, enableReadyCheck: false }
    const redis = new Redis(`redis://:${this.#password}@${address}`, options)
    // The pending command rejects too, and `evaluate` handles that.
    return redis.on('error', () => undefined)
  }
}
