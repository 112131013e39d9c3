import { probe } from '../../base/platform/code-probe.ts'
import type { Command } from '../../base/protocol/commands/command.ts'
import type { TransactionId } from '../../base/protocol/commit/transaction.ts'
import { runUnlessDamaged } from '../state/rows/damage.ts'
import { TransactionMap } from '../state/two-phase-commit/transaction-map.ts'

interface Awaited {
  readonly id: TransactionId
  readonly successors: (() => void)[]
  /** Otherwise it only waits here itself. */
  isCoordinated: boolean
}

/**
 * Keeps a command behind those of its predecessors that this node coordinates, and behind the
 * commands that wait here for those. This only avoids aborts; the state machine enforces the order.
 */
export class PredecessorWaits {
  readonly #awaited = new TransactionMap<Awaited>(({ id }) => id)
  /** One loop runs these, because a chain can be too long for recursion. */
  readonly #resumed: (() => void)[] = []

  /** The successors of `id` wait from now until `release`. */
  expect(id: TransactionId): void {
    this.#entryOf(id).isCoordinated = true
  }

  /** Calls `proceed` once no predecessor is awaited, apart from those that it `mayFollow`. */
  run(command: Command, proceed: () => void, mayFollow?: (id: TransactionId) => boolean): void {
    for (const { seq } of command.predecessors ?? []) {
      // A faulty client could otherwise make commands wait for each other.
      const earlier = seq < command.seq && this.#awaited.get({ session: command.session, seq })
      if (!earlier || mayFollow?.(earlier.id)) continue
      probe('two-phase-commit: a command waits for its predecessor to be proposed')
      this.#entryOf(command)
      earlier.successors.push(() => this.run(command, proceed, mayFollow))
      return
    }
    runUnlessDamaged(proceed)
    const own = this.#awaited.get(command)
    if (own?.isCoordinated) this.#resume(own)
    else this.release(command)
  }

  release(id: TransactionId): void {
    const awaited = this.#awaited.get(id)
    if (this.#awaited.delete(id)) this.#resume(awaited as Awaited)
  }

  #entryOf({ session, seq }: TransactionId): Awaited {
    const id = { session, seq }
    const awaited = this.#awaited.get(id) ?? { id, successors: [], isCoordinated: false }
    this.#awaited.set(awaited)
    return awaited
  }

  #resume({ successors }: Awaited): void {
    const isResuming = this.#resumed.length > 0
    for (const resume of successors.splice(0)) this.#resumed.push(resume)
    if (isResuming) return
    for (const resume of this.#resumed) resume()
    this.#resumed.length = 0
  }
}
