import type { Stamp } from '../../base/protocol/stamp.ts'
import { withCallers } from '../../client/callers.ts'
import type { StoredRow } from './executor.ts'

/** A subscriber with a larger backlog of changes drops it and runs its whole query again. */
const BACKLOG_BYTES_MAX = 4 * 1024 * 1024
const EVENT_OVERHEAD_BYTES = 256

interface RowEvent extends Pick<StoredRow, 'keyBytes' | 'revision'> {
  /** Undefined if the row was deleted. */
  readonly row: StoredRow | undefined
}

/** The latest change of each row, by its name. */
export type RowChanges = ReadonlyMap<string, RowEvent>

interface Publisher {
  /** Whether all changes up to `stamp` have been added. */
  reaches(stamp: Stamp): boolean
  staleness(): number
  unsubscribe(): void
}

/** Collects changed rows until a live query is ready for them. */
export class Subscription {
  readonly #publisher: Publisher
  /** Undefined if it is unknown which rows have changed. */
  #backlog: Map<string, RowEvent> | undefined = new Map()
  #bytes = 0
  #bytesMax = BACKLOG_BYTES_MAX
  #failure: { readonly error: unknown } | undefined
  #wake = (): void => {}

  constructor(publisher: Publisher) {
    this.#publisher = publisher
  }

  get staleness(): number {
    return this.#failure === undefined ? this.#publisher.staleness() : Infinity
  }

  /** Waits for changes, and resolves with undefined if the query has to run from the start. */
  take(): Promise<RowChanges | undefined> {
    return this.#takeWhen(() => this.#bytes > 0)
  }

  /**
   * Like `take`, but waits for all changes up to the stamp that `read` returns. It drops none
   * meanwhile, or a slow query of a busy table would start over for ever.
   */
  async takeUpTo(read: () => Promise<Stamp>): Promise<RowChanges | undefined> {
    this.#bytesMax = Infinity
    const stamp = await read()
    return await this.#takeWhen(() => this.#publisher.reaches(stamp))
  }

  add(name: string, event: RowEvent): void {
    this.#bytes += EVENT_OVERHEAD_BYTES + (event.row?.value.length ?? 0)
    if (this.#bytes > this.#bytesMax) this.invalidate()
    this.#backlog?.set(name, event)
  }

  invalidate(): void {
    this.#backlog = undefined
  }

  /** Call it after `add` and `invalidate`, and when the publisher has advanced. */
  wake(): void {
    this.#wake()
  }

  end(error: unknown): void {
    this.#failure ??= { error }
    this.#publisher.unsubscribe()
    this.#wake()
  }

  async #takeWhen(isReady: () => boolean): Promise<RowChanges | undefined> {
    while (this.#failure === undefined && this.#backlog !== undefined && !isReady()) {
      await new Promise<void>((resolve) => {
        this.#wake = resolve
      })
    }
    if (this.#failure !== undefined) throw withCallers(this.#failure.error)
    const backlog = this.#backlog
    this.#backlog = new Map()
    this.#bytes = 0
    this.#bytesMax = BACKLOG_BYTES_MAX
    return backlog
  }
}
