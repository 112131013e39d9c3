import { endOfFolder, type KeyRead } from './job-counter.ts'

// Keys are `keyText`.

/** The keys of the queues without a namespace. */
const ROOT = { start: 'queue/{', end: 'queue/|', limit: 1 } as const
/** A namespace can be any text, and no character of UTF-8 begins with this byte or a higher one. */
const ALL_TEXT = { start: '', end: '\xf5', limit: 128 } as const
const QUEUE_PREFIX = /^.*?queue\/\{[^{}]+\}\//s

/** Finds the queues of a partition. It reads the first keys of each, and skips the others. */
export class QueueSearch {
  #remaining: Omit<KeyRead, 'onPage'>[] = [ROOT, ALL_TEXT]

  get isComplete(): boolean {
    return this.#remaining.length === 0
  }

  /** Whether the next read passes over the keys of applications, so that it must be paced. */
  get isBroad(): boolean {
    return this.#remaining[0]?.end === ALL_TEXT.end
  }

  /** `onQueue` may get the same prefix several times. */
  nextRead(onQueue: (prefix: string) => void): KeyRead | undefined {
    const [span, ...later] = this.#remaining
    if (span === undefined) return undefined
    const onPage: KeyRead['onPage'] = ({ keys, next }) => {
      let start = next
      for (const prefix of keys.flatMap((key) => QUEUE_PREFIX.exec(key) ?? [])) {
        onQueue(prefix)
        if (next?.startsWith(prefix)) start = endOfFolder(prefix)
      }
      this.#remaining = start === undefined ? later : [{ ...span, start }, ...later]
      return !this.isComplete
    }
    return { ...span, onPage }
  }
}
