import type { Cancel } from '../../../../base/platform/clock.ts'
import type { ByteString } from '../../../../client/redis/reply.ts'
import type { ExecutorDeps } from '../deps.ts'
import { POLL_RETRY_MS } from '../waits.ts'

/** While a key may exist, another of its queues is woken at this interval. */
const TURN_MS = 100
/** This many polls may outlast their queues, because a worker usually returns soon. */
const SPARE_POLLS_MAX = 256

interface Queue {
  wake(): void
}

interface AwaitedKey {
  /** The first is woken next. */
  readonly queues: Set<Queue>
  stopTimer: Cancel | undefined
}

/**
 * The stored keys for which this node's pops wait. An absent key has one poll, however many pops
 * wait for it. Once it may exist, its queues are woken one after another, until one of them finds
 * it absent again.
 */
export class AwaitedKeys {
  readonly #deps: ExecutorDeps
  readonly #awaited = new Map<ByteString, AwaitedKey>()
  /** The keys that have a poll. */
  readonly #absent = new Map<ByteString, Cancel>()

  constructor(deps: ExecutorDeps) {
    this.#deps = deps
  }

  /** Only a hint, because the reply to the poll may be on its way. */
  seemsAbsent(storedKey: ByteString): boolean {
    return this.#absent.has(storedKey)
  }

  add(storedKey: ByteString, queue: Queue): void {
    const key = this.#awaited.getOrInsert(storedKey, { queues: new Set(), stopTimer: undefined })
    key.queues.add(queue)
  }

  remove(storedKey: ByteString, queue: Queue): void {
    const { queues, stopTimer } = this.#awaited.get(storedKey) as AwaitedKey
    queues.delete(queue)
    stopTimer?.()
    if (queues.size > 0) return this.#wakeNext(storedKey)
    this.#awaited.delete(storedKey)
    if (this.#absent.size > this.#awaited.size + SPARE_POLLS_MAX) this.#absent.get(storedKey)?.()
  }

  /** The key may have been created since it was found absent. Its poll then ends at once. */
  onAbsent(storedKey: ByteString): void {
    if (this.#absent.has(storedKey)) return
    this.#awaited.get(storedKey)?.stopTimer?.()
    const { client, context, settings } = this.#deps
    const onPollEnded = (): void => {
      this.#absent.delete(storedKey)
      this.#wakeNext(storedKey)
    }
    const query = { type: 'await-change', keys: [{ storedKey, revision: 0 }] } as const
    const cancel = client.poll(settings.layout.groupOfStored(storedKey), query, ({ ok }) => {
      if (ok) onPollEnded()
      else context.timers.after(POLL_RETRY_MS, onPollEnded)
    })
    this.#absent.set(storedKey, cancel)
  }

  #wakeNext(storedKey: ByteString): void {
    const key = this.#awaited.get(storedKey)
    if (key === undefined || this.#absent.has(storedKey)) return
    const queue = key.queues.values().next().value as Queue
    key.queues.delete(queue)
    key.queues.add(queue)
    if (key.queues.size > 1)
      key.stopTimer = this.#deps.context.timers.after(TURN_MS, () => this.#wakeNext(storedKey))
    queue.wake()
  }
}
