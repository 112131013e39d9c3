import { toByteString, toBytes } from '../../../client/redis/byte-string.ts'
import type { Argv } from '../../../client/redis/reply.ts'
import { RecentItems } from '../../../core/server/recording/recent-items.ts'
import { SLOW_REQUESTS_MAX } from '../../../core/server/recording/requests.ts'

export interface SlowCommand {
  readonly id: number
  /** Unix time. */
  readonly seconds: number
  readonly tookUs: number
  /** Abbreviated. */
  readonly argv: Argv
  readonly address: string
  readonly clientName: string
  readonly principal: string
}

// These two limits are those of Redis.
const ARGUMENTS_MAX = 32
const ARGUMENT_BYTES_MAX = 128

/** The node's slow requests that came from Redis connections, with their commands. */
export class SlowLog {
  /** Negative to record nothing. */
  thresholdUs: number
  #commands = new RecentItems<SlowCommand>(SLOW_REQUESTS_MAX)
  #nextId = 0

  /** See the option `slowMs`. */
  constructor(slowMs: number) {
    this.thresholdUs = slowMs > 0 ? Math.round(slowMs * 1_000) : -1
  }

  /** Newest first. */
  get commands(): readonly SlowCommand[] {
    return this.#commands.latest(SLOW_REQUESTS_MAX)
  }

  isSlow(tookMs: number): boolean {
    return this.thresholdUs >= 0 && tookMs * 1_000 >= this.thresholdUs
  }

  add(command: Omit<SlowCommand, 'id'>): void {
    this.#commands.add({ ...command, id: this.#nextId++, argv: abbreviate(command.argv) })
  }

  reset(): void {
    this.#commands = new RecentItems(SLOW_REQUESTS_MAX)
  }
}

function abbreviate(argv: Argv): Argv {
  const kept = argv.slice(0, argv.length > ARGUMENTS_MAX ? ARGUMENTS_MAX - 1 : ARGUMENTS_MAX)
  const words = kept.map((word) => {
    const excess = word.length - ARGUMENT_BYTES_MAX
    // Copy the text, because a slice would keep the whole input of the connection in memory.
    const start = toByteString(toBytes(word.slice(0, ARGUMENT_BYTES_MAX)))
    return excess > 0 ? `${start}... (${excess} more bytes)` : start
  })
  const omitted = argv.length - kept.length
  return omitted > 0 ? [...words, `... (${omitted} more arguments)`] : words
}
