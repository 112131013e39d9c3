import { probe } from '../../base/platform/code-probe.ts'
import type { Command } from '../../base/protocol/command.ts'
import type { TransactionId } from '../../base/protocol/transaction.ts'
import { runUnlessDamaged } from '../state/rows/damage.ts'
import { TransactionMap } from '../state/two-phase-commit/transaction-map.ts'

interface Unproposed {
  readonly id: TransactionId
  readonly successors: (() => void)[]
}

/**
 * Keeps a command behind those of its predecessors that this node has yet to propose: transactions
 * that await their votes, and the commands that wait here for those. This only avoids aborts; the
 * state machine enforces the order.
 */
export class PredecessorWaits {
  readonly #unproposed = new TransactionMap<Unproposed>(({ id }) => id)
  /** One loop runs these, because a chain can be too long for recursion. */
  readonly #resumed: (() => void)[] = []

  /** The successors of `id` wait from now until `run` has proposed it, or until `release`. */
  expect(id: TransactionId): void {
    if (!this.#unproposed.get(id)) this.#unproposed.set({ id, successors: [] })
  }

  run(command: Command, propose: () => void): void {
    for (const { seq } of command.predecessors ?? []) {
      // A faulty client could otherwise make commands wait for each other.
      const earlier = seq < command.seq && this.#unproposed.get({ session: command.session, seq })
      if (!earlier) continue
      probe('two-phase-commit: a command waits for its predecessor to be proposed')
      this.expect(command)
      earlier.successors.push(() => this.run(command, propose))
      return
    }
    runUnlessDamaged(propose)
    this.release(command)
  }

  release(id: TransactionId): void {
    const isResuming = this.#resumed.length > 0
    for (const resume of this.#unproposed.get(id)?.successors ?? []) this.#resumed.push(resume)
    this.#unproposed.delete(id)
    if (isResuming) return
    for (const resume of this.#resumed) resume()
    this.#resumed.length = 0
  }
}
