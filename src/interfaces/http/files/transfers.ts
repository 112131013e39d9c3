import type { IncomingHttpHeaders, ServerResponse } from 'node:http'
import type { Cancel } from '../../../base/platform/clock.ts'
import type { OutputBudget, OutputKind } from '../../../base/platform/output-budget.ts'
import { errorOf, failure } from '../../../base/protocol/errors.ts'
import {
  type ByteRange,
  download,
  openVersion,
  UnsatisfiableRangeError
} from '../../../layers/files/download.ts'
import { CHUNK_BYTES, type FileRecord } from '../../../layers/files/layout.ts'
import type { Store } from '../../../layers/files/store.ts'
import { type OutputTarget, ResponseOutput, targetOf } from '../output/response-output.ts'
import { DISCONNECTED, type RequestInput } from '../request-input.ts'
import { evaluateConditions, rangeOf } from './conditions.ts'
import { uploading } from './uploading.ts'

/**
 * The limit of concurrent transfers, each of which buffers about 1 MiB. Transfers of at most
 * SMALL_BYTES are not counted.
 */
const TRANSFERS_MAX = 256
const SMALL_BYTES = 64 * 1024
/** The memory of an entry with a long path, and of its text in the response. */
const LISTED_ENTRY_BYTES = 4 * 1024
/** A client that neither sends nor reads for this time is disconnected. */
const PAUSE_MS_MAX = 60_000
/**
 * Prevents a served HTML file from running scripts. The file keeps its origin, so that it can load
 * images and videos, and its links may start downloads.
 */
const SANDBOX = 'sandbox allow-same-origin allow-downloads'

export interface FileResponse {
  readonly store: Store
  readonly budget: OutputBudget
  readonly path: string
  readonly record: FileRecord
  /** If given, this range is sent instead of the one in the Range header. */
  readonly range?: ByteRange | undefined
  /** These headers replace the stored ones. */
  readonly headers: Readonly<Record<string, string>>
}

/** Moves files between a store and the connections of one listener, in bounded memory. */
export class Transfers {
  readonly #kind: OutputKind
  #active = 0

  constructor(kind: OutputKind) {
    this.#kind = kind
  }

  /**
   * Yields the request body, of which the consumer reads up to `size` bytes. If it stops early, a
   * response can still be sent, or another call can yield the rest.
   */
  async *receive(input: RequestInput, size = input.contentLength): AsyncGenerator<Uint8Array> {
    const { socket } = input
    using _slot = this.#admit(size)
    const disconnect = (): void => void socket.destroy()
    let timer = setTimeout(disconnect, PAUSE_MS_MAX)
    uploading.add(socket)
    try {
      for (let piece = await input.read(); piece !== undefined; piece = await input.read()) {
        clearTimeout(timer)
        yield piece
        timer = setTimeout(disconnect, PAUSE_MS_MAX)
      }
    } finally {
      clearTimeout(timer)
      uploading.delete(socket)
    }
  }

  /**
   * Answers a GET or HEAD request. If this rejects after the headers were sent, the caller must
   * destroy the response, so that the client notices that the file is incomplete.
   */
  async send(response: ServerResponse, file: FileResponse): Promise<void> {
    const { store, path, record, budget } = file
    const { status, range, headers } = planResponse(response, file)
    if (status !== 304 && response.req.method !== 'HEAD') {
      response.strictContentLength = true
      const output = ResponseOutput.of({ ...targetOf(budget, response), kind: this.#kind })
      await untilEnd(output, (resolve) => output.whenFirst(resolve))
      // Chunks are reserved, read and sent in the same order.
      const releases: Cancel[] = []
      const reserveChunk = async (): Promise<void> => {
        releases.push(await reserve(output, Math.min(CHUNK_BYTES, record.size)))
      }
      await this.run(range.end - range.start, async () => {
        const version = openVersion(store, path, record)
        // Send the headers only once the first chunk is read, so that most failures get an error
        // status.
        for await (const piece of download(store, version, range, reserveChunk)) {
          if (!response.headersSent) response.writeHead(status, headers)
          if (!response.write(piece)) await drained(response)
          releases.shift()?.()
        }
      })
    }
    if (!response.headersSent) response.writeHead(status, headers)
    response.end()
  }

  /** Runs a transfer of `size` bytes, or rejects with `overloaded`. */
  async run<T>(size: number, transfer: () => Promise<T>): Promise<T> {
    using _slot = this.#admit(size)
    return await transfer()
  }

  /** Takes a transfer slot, unless the transfer is small. `size` is NaN if it is unknown. */
  #admit(size: number): Disposable | undefined {
    if (size <= SMALL_BYTES) return undefined
    if (this.#active >= TRANSFERS_MAX) {
      const message = `this node has reached its limit of ${TRANSFERS_MAX} transfers; retry later`
      throw errorOf(failure('overloaded', message))
    }
    this.#active++
    return { [Symbol.dispose]: () => void this.#active-- }
  }
}

/**
 * Runs a listing once the output budget has room for its entries, which are large in memory too.
 * The response must then be sent at once, and counted with its actual size.
 */
export async function withListingBudget<T>(
  target: OutputTarget,
  entries: number,
  list: () => Promise<T>
): Promise<T> {
  const output = ResponseOutput.of(target)
  await untilEnd(output, (resolve) => output.whenFirst(resolve))
  const release = await reserve(output, entries * LISTED_ENTRY_BYTES)
  try {
    const listed = await list()
    await awaitOwnTurn()
    return listed
  } finally {
    release()
  }
}

let lastTurn: Promise<void> = Promise.resolve()

/** Formatting a listing takes up to 100 ms, so no two share a turn of the event loop. */
function awaitOwnTurn(): Promise<void> {
  lastTurn = lastTurn.then(() => new Promise((resolve) => setImmediate(resolve)))
  return lastTurn
}

async function reserve(output: ResponseOutput, bytes: number): Promise<Cancel> {
  return (
    output.tryReserve(bytes) ??
    (await untilEnd<Cancel>(output, (resolve) => output.wait(bytes, resolve)))
  )
}

/** Resolves when `start` calls back, and rejects if the connection closes first. */
function untilEnd<T = void>(
  output: ResponseOutput,
  start: (resolve: (value: T) => void) => void
): Promise<T> {
  return new Promise((resolve, reject) => {
    let isResolved = false
    const stop = output.onEnd(() => {
      if (!isResolved) reject(errorOf(DISCONNECTED))
    })
    start((value) => {
      isResolved = true
      stop()
      resolve(value)
    })
  })
}

function planResponse(response: ServerResponse, file: FileResponse) {
  const { record, headers: overrides } = file
  const { size, etag } = record
  const request = response.req.headers
  const verdict = evaluateConditions(request, record)
  if (verdict === 'failed') {
    throw errorOf(failure('conflict', `the condition failed: the file has the ETag ${etag}`))
  }
  const headers: Record<string, string> = {
    etag: `"${etag}"`,
    'last-modified': new Date(record.modified).toUTCString(),
    'accept-ranges': 'bytes',
    'content-type': record.type,
    ...pickHeaders(record.headers ?? {}, STORED_HEADERS),
    ...overrides,
    'x-content-type-options': 'nosniff'
  }
  // Sandbox everything except PDFs, which some browsers refuse to show in a sandbox.
  if (headers['content-type'] !== 'application/pdf') headers['content-security-policy'] = SANDBOX
  const whole = { start: 0, end: size }
  if (verdict === 'not-modified') return { status: 304, range: whole, headers }
  const range = file.range ?? rangeOf(request, record) ?? whole
  if (range === 'unsatisfiable') {
    response.setHeader('content-range', `bytes */${size}`)
    throw new UnsatisfiableRangeError(size)
  }
  if (range !== whole) headers['content-range'] = `bytes ${range.start}-${range.end - 1}/${size}`
  headers['content-length'] = String(range.end - range.start)
  return { status: range === whole ? 200 : 206, range, headers }
}

/** The stored headers that are sent with a file. Others, such as Set-Cookie, are never sent. */
export const STORED_HEADERS: readonly string[] = [
  'cache-control',
  'content-disposition',
  'content-encoding',
  'content-language',
  'expires'
]

export function pickHeaders(
  headers: IncomingHttpHeaders,
  names: readonly string[]
): Record<string, string> {
  return Object.fromEntries(
    names.flatMap((name) => (headers[name] ? [[name, String(headers[name])]] : []))
  )
}

/**
 * Discards the rest of the request body. Call it before an error response, because some clients
 * read the response only after sending the whole body.
 */
export function discardBody(response: ServerResponse): void {
  if (!response.req.complete) response.setHeader('connection', 'close')
  response.req.resume()
}

function drained(response: ServerResponse): Promise<void> {
  const { socket } = response.req
  return new Promise((resolve, reject) => {
    const finish = (): void => {
      clearTimeout(timer)
      response.off('drain', finish).off('close', finish)
      if (socket.destroyed) reject(errorOf(DISCONNECTED))
      else resolve()
    }
    // The timer calls `finish` itself, because a pipelined response gets no 'close' event while it
    // waits for an earlier response.
    const timer = setTimeout(() => {
      socket.destroy()
      finish()
    }, PAUSE_MS_MAX).unref()
    response.on('drain', finish).on('close', finish)
    if (socket.destroyed) finish()
  })
}
