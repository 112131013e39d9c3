import type { ServerResponse } from 'node:http'
import type { Socket } from 'node:net'
import type { Cancel } from '../../../base/platform/clock.ts'
import {
  GUARANTEED_BYTES,
  type OutputAccount,
  type OutputBudget,
  type OutputKind,
  type Reservation
} from '../../../base/platform/output-budget.ts'
import { progressOf } from '../../../base/platform/socket-progress.ts'

/** What a connection may hold before a pipelined response must wait for the earlier ones. */
const PIPELINED_BYTES_MAX = 2 * 1024 * 1024

export interface OutputTarget {
  readonly budget: OutputBudget
  readonly socket: Socket
  /** Undefined for a request that is served straight from the socket. */
  readonly response?: ServerResponse
  readonly kind?: OutputKind
}

interface SocketOutput {
  readonly account: OutputAccount
  readonly responses: Set<ResponseOutput>
}

const bySocket = new WeakMap<Socket, SocketOutput>()
const byResponse = new WeakMap<ServerResponse, ResponseOutput>()

export function targetOf(budget: OutputBudget, response: ServerResponse): OutputTarget {
  return { budget, socket: response.req.socket, response }
}

/** Counts what a finished response leaves in its socket, unless that was reserved before. */
export function countUnsent(
  budget: OutputBudget,
  response: ServerResponse,
  kind: OutputKind
): void {
  const unsentBytes = response.req.socket.writableLength
  if (unsentBytes > GUARANTEED_BYTES)
    ResponseOutput.of({ ...targetOf(budget, response), kind }).growTo(unsentBytes)
}

/**
 * The share of the output budget that one response holds or waits for. All of it is given up when
 * the response has been sent or its connection has closed.
 */
export class ResponseOutput {
  readonly #target: OutputTarget
  readonly #socketOutput: SocketOutput
  readonly #cleanUps = new Set<Cancel>()
  #heldBytes = 0
  #isEnded = false

  static of(target: OutputTarget): ResponseOutput {
    const { response } = target
    const output = (response && byResponse.get(response)) ?? new ResponseOutput(target)
    if (response !== undefined) byResponse.set(response, output)
    return output
  }

  private constructor(target: OutputTarget) {
    const { socket, response } = target
    this.#target = target
    this.#socketOutput = bySocket.get(socket) ?? openSocket(target)
    this.#isEnded = socket.destroyed || response?.closed === true
    if (this.#isEnded) return
    this.#socketOutput.responses.add(this)
    response?.once('close', () => this.end())
  }

  get heldBytes(): number {
    return this.#heldBytes
  }

  /** Whether the response must wait for earlier ones on its connection. */
  get isPipelined(): boolean {
    return this.#target.response?.socket === null && !this.#isEnded
  }

  /** Returns the function that releases the bytes, or undefined if they do not fit. */
  tryReserve(bytes: number, shared?: object): Cancel | undefined {
    const { account } = this.#socketOutput
    if (this.isPipelined && account.heldBytes + bytes > PIPELINED_BYTES_MAX) return undefined
    const reservation = this.#target.budget.tryReserve(account, bytes, shared)
    return reservation && this.#hold(reservation)
  }

  /** Counts the bytes even if they do not fit. */
  reserve(bytes: number, shared?: object): Cancel {
    return this.#hold(this.#target.budget.reserve(this.#socketOutput.account, bytes, shared))
  }

  /** Replaces all reservations and waits by one reservation, even if that does not fit. */
  resize(bytes: number): void {
    for (const cleanUp of [...this.#cleanUps]) cleanUp()
    this.reserve(bytes)
  }

  growTo(bytes: number): void {
    if (bytes > this.#heldBytes) this.reserve(bytes - this.#heldBytes)
  }

  /**
   * Reserves the bytes when they fit. Only the first response of a connection may wait: a later one
   * would be served ahead of it, and could not be sent.
   */
  wait(bytes: number, onGranted: (release: Cancel) => void): Cancel {
    const stop = this.onEnd(
      this.#target.budget.wait(this.#socketOutput.account, bytes, (reservation) => {
        stop()
        onGranted(this.#hold(reservation))
      })
    )
    return stop
  }

  /** Calls `run` once all earlier responses have been sent. */
  whenFirst(run: () => void): Cancel {
    const { response } = this.#target
    if (response === undefined || !this.isPipelined) {
      run()
      return () => {}
    }
    // Node.js emits the event before it has finished assigning the socket.
    let immediate: NodeJS.Immediate | undefined
    const onSocket = (): void => {
      immediate = setImmediate(run)
    }
    response.once('socket', onSocket)
    return this.onEnd(() => {
      response.off('socket', onSocket)
      clearImmediate(immediate)
    })
  }

  /** Runs `cleanUp` once: when the response ends, or when the returned function is called. */
  onEnd(cleanUp: Cancel): Cancel {
    const run = (): void => {
      if (this.#cleanUps.delete(run)) cleanUp()
    }
    this.#cleanUps.add(run)
    if (this.#isEnded) run()
    return run
  }

  end(): void {
    this.#isEnded = true
    this.#socketOutput.responses.delete(this)
    for (const cleanUp of this.#cleanUps) cleanUp()
  }

  #hold({ bytes, release }: Reservation): Cancel {
    this.#heldBytes += bytes
    return this.onEnd(() => {
      this.#heldBytes -= bytes
      release()
    })
  }
}

function openSocket({ budget, socket, kind = 'http' }: OutputTarget): SocketOutput {
  const progress = (): number | undefined => progressOf(socket)
  const account = budget.open({ kind, progress, close: () => socket.destroy() })
  const output = { account, responses: new Set<ResponseOutput>() }
  bySocket.set(socket, output)
  // A pipelined response gets no 'close' event while it waits for an earlier response.
  socket.once('close', () => {
    for (const response of output.responses) response.end()
  })
  return output
}
