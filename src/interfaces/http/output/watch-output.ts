import type { ServerResponse } from 'node:http'
import type { Cancel } from '../../../base/platform/clock.ts'
import { GUARANTEED_BYTES } from '../../../base/platform/output-budget.ts'
import { realTimers } from '../../../base/platform/system.ts'
import { TurnAllowance } from '../../../base/platform/turn-allowance.ts'
import type { WatchedChange } from '../../../base/protocol/reads/watch.ts'
import type { Sender } from '../../../client/operations/watches/watch-polls.ts'
import type { CallOutcome } from '../../../client/routing/calls/types.ts'
import type { ResponseOutput } from './response-output.ts'
import { pagesOf } from './shared-polls.ts'
import type { LargeData } from './watch-events.ts'

/** TLS copies what it is given, so a large event is written in slices of this size. */
const SLICE_BYTES = 64 * 1024
/** Once all watches together have written this much, each writes one slice per turn. */
const allowance = new TurnAllowance(realTimers, 8 * 1024 * 1024)

/** Counts the changes of one watch against the output budget, until they have been sent. */
export class WatchOutput {
  readonly #openOutput: () => ResponseOutput
  readonly #response: ServerResponse
  /** The reservation of each reply that has changes to send, by its last change. */
  readonly #replies = new Map<WatchedChange, Cancel>()
  /** The part of a large event that has not been written. */
  #rest: Buffer | undefined
  #releaseUnsent: Cancel | undefined

  /** `openOutput` is first called when the node has started, and so has its budget. */
  constructor(openOutput: () => ResponseOutput, response: ServerResponse) {
    this.#openOutput = openOutput
    this.#response = response
  }

  /** Whether a large event has been started and not finished. Nothing else may be written then. */
  get isInEvent(): boolean {
    return this.#rest !== undefined
  }

  get #output(): ResponseOutput {
    return this.#openOutput()
  }

  /** Sends a poll or a scan. If its reply does not fit, waits for the budget and sends it again. */
  readonly send: Sender = (poll, send, done) => {
    let cancel: Cancel | undefined
    const repeat = (release: Cancel): void => {
      cancel = send(poll, (outcome) => {
        release()
        this.#hold(outcome, (bytes, shared) => this.#output.reserve(bytes, shared))
        done(outcome)
      })
    }
    const cancelFirst = send(poll, (outcome) => {
      const missingBytes = this.#hold(outcome, (...it) => this.#output.tryReserve(...it))
      if (missingBytes === 0) done(outcome)
      else cancel = this.#output.wait(missingBytes, repeat)
    })
    return () => (cancel ?? cancelFirst)()
  }

  /** Call it for each change that is taken from the watch, and with undefined if none is left. */
  onTaken(change: WatchedChange | undefined): void {
    for (const last of change === undefined ? this.#replies.keys() : [change]) {
      this.#replies.get(last)?.()
      this.#replies.delete(last)
    }
  }

  /** Writes `data` in slices, and then calls `onSent`. Bytes that watches share count once. */
  writeLarge(data: LargeData, onSent: () => void): void {
    const { bytes } = data
    const release = this.#output.reserve(bytes.length, bytes)
    const stopUsing = this.#output.onEnd(data.use())
    const writeSlice = (): void => {
      const rest = this.#rest
      if (rest === undefined || this.#response.destroyed) return
      if (rest.length === 0) {
        this.#rest = undefined
        release()
        stopUsing()
        onSent()
        return
      }
      this.#rest = rest.subarray(SLICE_BYTES)
      allowance.spend(rest.length - this.#rest.length)
      this.#response.write(rest.subarray(0, SLICE_BYTES), () => {
        if (allowance.isSpent) realTimers.nextTurn(writeSlice)
        else writeSlice()
      })
    }
    this.#rest = bytes
    writeSlice()
  }

  /** Ends the response after the event that is being written. */
  end(): void {
    this.#response.end(this.#rest)
    this.#rest = undefined
  }

  /** Counts the text that waits in the socket. Call it after writing, and after a drain. */
  countUnsent(): void {
    const { writableLength } = this.#response
    this.#releaseUnsent?.()
    this.#releaseUnsent =
      writableLength > GUARANTEED_BYTES ? this.#output.reserve(writableLength) : undefined
  }

  /** Returns the size of the reply if `reserve` refuses it, and otherwise 0. */
  #hold(
    outcome: CallOutcome<'watch'>,
    reserve: (bytes: number, shared: object) => Cancel | undefined
  ): number {
    const last = lastChangeOf(outcome)
    if (last === undefined) return 0
    const { buffer } = last.key
    const release = reserve(buffer.byteLength, buffer)
    if (release === undefined) return buffer.byteLength
    this.#replies.set(last, release)
    return 0
  }
}

/** All keys and values of the reply are views of the same buffer as the key of this change. */
function lastChangeOf(outcome: CallOutcome<'watch'>): WatchedChange | undefined {
  return pagesOf(outcome)
    .findLast(({ changes }) => changes.length > 0)
    ?.changes.at(-1)
}

/** The memory that the changes of a reply take. */
export function bytesOfReply(outcome: CallOutcome<'watch'>): number {
  return lastChangeOf(outcome)?.key.buffer.byteLength ?? 0
}
