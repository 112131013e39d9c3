import type { AbortReason, Claim, InputBudget } from '../../../base/platform/input-budget.ts'
import { GUARANTEED_BYTES } from '../../../base/platform/output-budget.ts'
import type { Client } from './client.ts'
import type { ConnectionOutput } from './connection-output.ts'
import { RequestParser } from './request-parser.ts'

/** How far a connection reads ahead of the commands that it can start. */
const READ_AHEAD_BYTES = 1024 * 1024

interface InputOwner {
  readonly client: Client
  /** Called when input that had to wait can continue. */
  readonly onReady: () => void
  readonly onAborted: (reason: AbortReason) => void
}

/**
 * Decides when a connection reads. One claim on the input budget covers its unparsed input, its
 * `MULTI` queue and its unanswered commands.
 *
 * The connection queues for the budget only while no command is running. Until then it has work
 * that will free memory, and it tries again after each reply.
 */
export class ConnectionInput {
  parser = new RequestParser()
  /** Whether the budget has no room for a pipeline. Then only a few commands may be in flight. */
  isThrottled = false
  readonly #budget: InputBudget
  readonly #output: ConnectionOutput
  readonly #owner: InputOwner
  readonly #claim: Claim
  #receivedBytes = 0
  #isReading = true
  /** Whether nothing can happen until the client sends more. */
  #awaitsClient = true

  constructor(output: ConnectionOutput, owner: InputOwner) {
    this.#budget = owner.client.server.input
    this.#output = output
    this.#owner = owner
    this.#claim = this.#budget.open({
      kind: 'redis',
      progress: () => this.#progress(),
      abort: owner.onAborted
    })
  }

  push(chunk: Buffer): void {
    this.#receivedBytes += chunk.length
    this.parser.push(chunk)
  }

  /** `runningBytes` is the memory of the commands that have started and are not answered. */
  update(needsInput: boolean, runningBytes: number): void {
    const { parser } = this
    const { client } = this.#owner
    parser.compact()
    const { bufferedBytes } = parser
    // A length alone reserves nothing, because its argument may never follow.
    const announcedBytes = bufferedBytes > GUARANTEED_BYTES ? parser.announcedBytes : 0
    const pendingBytes =
      (client.transaction?.memoryBytes ?? 0) +
      parser.parsedBytes +
      Math.max(announcedBytes, Math.min(bufferedBytes, READ_AHEAD_BYTES))
    this.#awaitsClient = needsInput && runningBytes === 0
    this.isThrottled = !this.#resize(runningBytes + pendingBytes)
    const isHigh = this.isThrottled
      ? pendingBytes > GUARANTEED_BYTES
      : !needsInput && bufferedBytes >= READ_AHEAD_BYTES
    const isHeld = isHigh && this.#output.isUnread && !client.needsLogin
    const mayHoldMore = this.#output.holdInput(isHeld ? bufferedBytes : 0)
    const isReading = !isHigh || (isHeld && mayHoldMore)
    if (isReading !== this.#isReading) this.#output.socket.setReading(isReading)
    this.#isReading = isReading
  }

  /** An overdraft serves one command or transaction, and then goes to the next connection. */
  onAnswered(): void {
    if (this.#isOverdraft) this.#budget.release(this.#claim)
  }

  /** Drops the input at once, because the socket may stay open for its last replies. */
  close(): void {
    this.parser = new RequestParser()
    this.#owner.client.transaction = undefined
    this.#budget.release(this.#claim)
  }

  get #isOverdraft(): boolean {
    return this.#claim.bytes > 0 && this.#budget.isOverdraft(this.#claim)
  }

  #resize(bytes: number): boolean {
    if (this.#awaitsClient)
      return this.#budget.resizeOrWait(this.#claim, bytes, this.#owner.onReady)
    return !this.#isOverdraft && this.#budget.tryResize(this.#claim, bytes)
  }

  /** Blocked commands and unread replies can hold the claim for ever, as a silent client can. */
  #progress(): number | undefined {
    const output = this.#output
    if (output.isUnread) return this.#receivedBytes + (output.socket.progress() ?? 0)
    return this.#awaitsClient || this.#owner.client.session.isWaiting
      ? this.#receivedBytes
      : undefined
  }
}
