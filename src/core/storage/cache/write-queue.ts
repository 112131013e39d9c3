import type { DiskFault, Done } from '../../../base/platform/disk.ts'
import type { OnBackgroundWrite } from '../values/background-room.ts'
import type { RowWrite } from '../values/offloaded-row.ts'

/** Reads what a batch depends on, and passes the batch to `write`. An empty one is not written. */
type Prepare = (write: (batch: readonly RowWrite[]) => void) => void

interface Store {
  write(batch: readonly RowWrite[], done: Done): void
  writeInBackground(batch: readonly RowWrite[], done: OnBackgroundWrite): void
}

/** Writes one batch at a time. After a fault, all queued and later writes fail with it. */
export class WriteQueue {
  readonly #store: Store
  readonly #waiting: (readonly [readonly RowWrite[] | Prepare, OnBackgroundWrite])[] = []
  #busy = false
  #fault: DiskFault | undefined
  #onIdle: (() => void) | undefined

  constructor(store: Store) {
    this.#store = store
  }

  write(batch: readonly RowWrite[], done: Done): void {
    this.#enqueue(batch, (fault) => done(fault))
  }

  /**
   * For work that can wait for disk space. No other batch of this queue is written between the call
   * of `prepare` and its batch.
   */
  writeInBackground(prepare: Prepare, done: OnBackgroundWrite): void {
    this.#enqueue(prepare, done)
  }

  #enqueue(batch: readonly RowWrite[] | Prepare, done: OnBackgroundWrite): void {
    if (this.#fault !== undefined) {
      done(this.#fault, false)
      return
    }
    this.#waiting.push([batch, done])
    this.#next()
  }

  drain(onIdle: () => void): void {
    if (!this.#busy) onIdle()
    else this.#onIdle = onIdle
  }

  #next(): void {
    if (this.#busy) return
    const first = this.#waiting.shift()
    if (first === undefined) {
      const onIdle = this.#onIdle
      this.#onIdle = undefined
      onIdle?.()
      return
    }
    const [batch, done] = first
    this.#busy = true
    const onWritten = (fault: DiskFault | undefined, isWritten = fault === undefined): void => {
      this.#busy = false
      if (fault !== undefined) this.#fault = fault
      // Start the next write before `done`, which may stop the node. If that write fails at once,
      // `done` gets its fault, so that it starts no work on the stopped node.
      const hasMore = fault === undefined && this.#waiting.length > 0
      if (hasMore) this.#next()
      done(this.#fault, isWritten && this.#fault === undefined)
      if (fault !== undefined) this.#failRest(fault)
      else if (!hasMore) this.#next()
    }
    if (typeof batch !== 'function') return this.#store.write(batch, onWritten)
    batch((prepared) =>
      prepared.length > 0
        ? this.#store.writeInBackground(prepared, onWritten)
        : onWritten(undefined)
    )
  }

  #failRest(fault: DiskFault): void {
    for (const [, done] of this.#waiting.splice(0)) done(fault, false)
    this.#next()
  }
}
