import type { Cancel } from '../../../base/platform/clock.ts'
import type { Sender } from '../../../client/operations/watches/watch-polls.ts'
import type { ResponseOutput } from './response-output.ts'
import { bytesOfReply } from './watch-output.ts'

type Output = Pick<ResponseOutput, 'tryReserve' | 'reserve' | 'wait'>

/**
 * Counts what a feed holds against the output budget. A feed can send nothing until it has a whole
 * transaction, which may take many replies. If the feeds took turns for each reply, all of them
 * would grow together. So one that has waited keeps its grant, and accepts every reply, until it
 * has sent its next event.
 */
export class FeedBudget {
  readonly #output: () => Output
  readonly #onAccepted: () => void
  /** Each of these repeats a request whose reply did not fit. */
  readonly #repeats = new Set<() => void>()
  #stopWaiting: Cancel | undefined
  #releaseGrant: Cancel | undefined
  #releaseHeld: Cancel | undefined

  /** `onAccepted` is called after the feed has got a reply, and must call `hold`. */
  constructor(output: () => Output, onAccepted: () => void) {
    this.#output = output
    this.#onAccepted = onAccepted
  }

  readonly send: Sender = (request, send, done) => {
    let cancel: Cancel
    const attempt = (): void => {
      cancel = send(request, (outcome) => {
        const bytes = bytesOfReply(outcome)
        if (!this.#fits(bytes)) return this.#repeatLater(attempt, bytes)
        done(outcome)
        this.#onAccepted()
      })
    }
    attempt()
    return () => {
      if (!this.#repeats.delete(attempt)) cancel()
    }
  }

  /** Reports all that the feed holds now. */
  hold(bytes: number): void {
    this.#releaseHeld?.()
    this.#releaseHeld = bytes > 0 ? this.#output().reserve(bytes) : undefined
  }

  endGrant(): void {
    this.#releaseGrant?.()
    this.#releaseGrant = undefined
  }

  close(): void {
    this.#stopWaiting?.()
    this.endGrant()
    this.hold(0)
  }

  #fits(bytes: number): boolean {
    if (bytes === 0 || this.#releaseGrant !== undefined) return true
    const release = this.#output().tryReserve(bytes)
    release?.()
    return release !== undefined
  }

  #repeatLater(attempt: () => void, bytes: number): void {
    this.#repeats.add(attempt)
    this.#stopWaiting ??= this.#output().wait(bytes, (release) => {
      this.#stopWaiting = undefined
      this.#releaseGrant = release
      if (this.#repeats.size === 0) this.endGrant()
      for (const repeat of [...this.#repeats]) if (this.#repeats.delete(repeat)) repeat()
    })
  }
}
