import type { Cancel, Timers } from '../../../base/platform/clock.ts'
import {
  GUARANTEED_BYTES,
  type OutputAccount,
  type OutputBudget,
  type Reservation
} from '../../../base/platform/output-budget.ts'
import type { TurnAllowance } from '../../../base/platform/turn-allowance.ts'
import type { ByteString } from '../../../client/redis/reply.ts'
import type { HeldReplies, ReplyFlow } from '../executor/api.ts'

const MIB = 1024 * 1024
/** No command starts while this much output is unsent. */
const OUTPUT_BYTES_HIGH = MIB
const SUBSCRIBER_BYTES_MAX = 32 * MIB
/**
 * A socket copies what it is given, so a shared message or a large reply is written in slices of
 * this size. A socket that holds as much has not been able to send it, and reports when it has.
 */
const SLICE_BYTES = 64 * 1024

export interface ClientSocket {
  readonly remoteHost: string
  readonly remotePort: number
  unsentBytes(): number
  /** See `OutputConnection.progress`. */
  progress(): number | undefined
  write(bytes: ByteString): void
  setReading(isReading: boolean): void
  /** Closes the socket once the output has been sent. */
  end(): void
  destroy(): void
}

export const CLOSED_SOCKET: ClientSocket = {
  remoteHost: '',
  remotePort: 0,
  unsentBytes: () => 0,
  progress: () => undefined,
  write: () => {},
  setReading: () => {},
  end: () => {},
  destroy: () => {}
}

/** An encoded message. Subscribers that get the same object share its bytes. */
export interface SharedText {
  readonly text: ByteString
}

interface OutputDeps {
  readonly output: OutputBudget
  readonly timers: Timers
  /** Limits the bytes of shared messages that all connections write in one turn. */
  readonly allowance: TurnAllowance
}

interface OutputOwner {
  /** Called when output or input that had to wait can continue. */
  onReady(): void
  onStalled(): void
}

interface Piece {
  text: ByteString
  readonly reservation: Reservation
}

/** The unsent output of one connection, and its share of the node's output budget. */
export class ConnectionOutput implements ReplyFlow {
  socket: ClientSocket
  readonly #deps: OutputDeps
  readonly #owner: OutputOwner
  readonly #account: OutputAccount
  /** Shared messages, large replies and the output between them. They precede `#text`. */
  readonly #pieces: Piece[] = []
  #pieceBytes = 0
  #writtenSlices = 0
  #text = ''
  #inputBytes = 0
  #isEnding = false
  /** The reservation for a refused reply, while its command runs again. */
  #granted: Reservation | undefined
  #stopReplyWait: Cancel | undefined
  #stopInputWait: Cancel | undefined

  constructor(deps: OutputDeps, socket: ClientSocket, owner: OutputOwner) {
    this.socket = socket
    this.#deps = deps
    this.#owner = owner
    this.#account = deps.output.open({
      kind: 'redis',
      progress: () => this.#progress,
      close: () => owner.onStalled()
    })
  }

  /** Whether the client has left so much unread that its commands must wait. */
  get isUnread(): boolean {
    if (this.#unsentBytes >= OUTPUT_BYTES_HIGH) return true
    const isFull = this.socket.unsentBytes() >= SLICE_BYTES
    return isFull && !this.#deps.output.allows(this.#account, GUARANTEED_BYTES)
  }

  get isPaused(): boolean {
    return this.isUnread || this.#stopReplyWait !== undefined
  }

  /** A fast reader empties the socket in every turn, while most of a large reply is still here. */
  get #progress(): number | undefined {
    return this.socket.progress() ?? (this.#pieces.length > 0 ? this.#writtenSlices : undefined)
  }

  get #unsentBytes(): number {
    return this.#pieceBytes + this.#text.length + this.socket.unsentBytes()
  }

  reserve(replies: HeldReplies): Reservation | undefined {
    const { bytes, expectedBytes = bytes, isRepeatable, isFirst } = replies
    const { output } = this.#deps
    const granted = isFirst ? this.#granted : undefined
    if (granted !== undefined) this.#granted = undefined
    if (granted !== undefined && granted.bytes >= bytes) return granted
    granted?.release()
    const isKept = granted !== undefined || !isRepeatable
    if (isKept || output.allows(this.#account, bytes)) return output.reserve(this.#account, bytes)
    this.#releaseGranted()
    this.#stopReplyWait ??= output.wait(this.#account, expectedBytes, (reservation) => {
      this.#stopReplyWait = undefined
      this.#granted = reservation
      this.#owner.onReady()
    })
    return undefined
  }

  append(text: ByteString): void {
    if (text.length > OUTPUT_BYTES_HIGH) this.#enqueue(text, undefined)
    else this.#text += text
    if (Math.max(text.length, this.#text.length) >= OUTPUT_BYTES_HIGH) this.flush()
  }

  /** Appends the reply to the first command in flight. */
  appendReply(text: ByteString): void {
    this.#releaseGranted()
    this.append(text)
  }

  /**
   * Returns false if the subscriber is too far behind. It must then be disconnected, as in Redis,
   * because the publishers do not wait for it.
   */
  appendMessage(message: SharedText): boolean {
    const { output } = this.#deps
    const { text } = message
    if (this.socket.unsentBytes() >= SLICE_BYTES) {
      if (this.#unsentBytes + text.length > SUBSCRIBER_BYTES_MAX) return false
      if (!output.allows(this.#account, text.length)) return false
    }
    if (text.length <= GUARANTEED_BYTES) this.append(text)
    else this.#enqueue(text, message)
    return true
  }

  flush(): void {
    if (this.#pieces.length > 0) this.#writePieces()
    if (this.#pieces.length === 0 && this.#text !== '') {
      this.socket.write(this.#text)
      this.#text = ''
    }
    this.#count()
    if (!this.#isEnding || this.#pieces.length > 0) return
    this.#isEnding = false
    this.socket.end()
  }

  /** Closes the socket once `flush` has passed all output to it. */
  end(): void {
    this.#isEnding = true
    this.#stopWaiting()
    this.flush()
  }

  /**
   * Counts the input that waits because the client reads nothing, and returns whether more may be
   * read. Synchronous clients need that, because they send a whole pipeline before they read.
   */
  holdInput(bytes: number): boolean {
    const { output } = this.#deps
    this.#inputBytes = bytes
    this.#count()
    if (bytes === 0) {
      this.#stopInputWait?.()
      this.#stopInputWait = undefined
    }
    if (bytes === 0 || output.allows(this.#account, SLICE_BYTES)) return true
    this.#stopInputWait ??= output.wait(this.#account, SLICE_BYTES, (reservation) => {
      this.#stopInputWait = undefined
      reservation.release()
      this.#owner.onReady()
    })
    return false
  }

  /** Discards the output, now and from now on. */
  onSocketClosed(): void {
    this.socket = CLOSED_SOCKET
    for (const { reservation } of this.#pieces.splice(0)) reservation.release()
    this.#pieceBytes = 0
    this.#text = ''
    this.#stopWaiting()
  }

  #stopWaiting(): void {
    this.#stopReplyWait?.()
    this.#stopReplyWait = undefined
    this.#releaseGranted()
    this.holdInput(0)
  }

  #enqueue(text: ByteString, shared: SharedText | undefined): void {
    const earlier = this.#text
    this.#text = ''
    if (earlier !== '') this.#enqueue(earlier, undefined)
    const reservation = this.#deps.output.reserve(this.#account, text.length, shared)
    this.#pieces.push({ text, reservation })
    this.#pieceBytes += text.length
  }

  #writePieces(): void {
    const { allowance, timers } = this.#deps
    for (let piece = this.#pieces[0]; piece !== undefined; piece = this.#pieces[0]) {
      if (this.socket.unsentBytes() >= SLICE_BYTES) return
      const slice = piece.text.slice(0, SLICE_BYTES)
      piece.text = piece.text.slice(SLICE_BYTES)
      this.#pieceBytes -= slice.length
      if (piece.text === '') this.#pieces.shift()?.reservation.release()
      this.socket.write(slice)
      this.#writtenSlices++
      allowance.spend(slice.length)
      if (!allowance.isSpent || this.#pieces.length === 0) continue
      timers.nextTurn(() => this.#owner.onReady())
      return
    }
  }

  #count(): void {
    const bytes = this.#text.length + this.socket.unsentBytes() + this.#inputBytes
    this.#deps.output.setBuffered(this.#account, bytes)
  }

  #releaseGranted(): void {
    this.#granted?.release()
    this.#granted = undefined
  }
}
