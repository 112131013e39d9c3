import { Readable } from 'node:stream'
import { invalid } from '../../base/protocol/errors.ts'
import { describeValue, text } from '../../client/codecs/codecs.ts'
import type { FileContent } from './api.ts'

/**
 * Calls `use` with a function that reads `content`. Like `stream.pipeline`, it reports a stream's
 * errors and closes the stream, even if `use` fails before reading anything.
 */
export async function withContent<R>(
  content: FileContent,
  use: (read: (signal: AbortSignal | undefined) => AsyncIterable<Uint8Array>) => Promise<R>
): Promise<R> {
  const stream = content instanceof Readable ? content : undefined
  if (stream?.readableEnded) throw invalid('the stream has already been read; open a new one')
  // Keep an early stream error from crashing the process. Reading the stream throws it later.
  stream?.on('error', () => {})
  try {
    return await use((signal) => bytesOf(piecesOf(content), signal))
  } catch (error) {
    // Do not destroy an HTTP request: that would close its socket before the caller can respond.
    if (stream !== undefined && !('httpVersion' in stream)) stream.destroy()
    throw error
  }
}

async function* piecesOf(content: unknown): AsyncGenerator<unknown> {
  if (content instanceof Blob) yield* content.stream()
  else if (isIterable(content) && !ArrayBuffer.isView(content)) yield* content
  else yield content
}

function isIterable(value: unknown): value is AsyncIterable<unknown> {
  if (typeof value !== 'object' || value === null) return false
  return Symbol.asyncIterator in value || Symbol.iterator in value
}

/** Ends as soon as `signal` is aborted, even if the source is waiting for data. */
async function* bytesOf(pieces: AsyncGenerator<unknown>, signal: AbortSignal | undefined) {
  let interrupt = (_reason: unknown): void => {}
  const onAbort = (): void => interrupt(signal?.reason)
  signal?.addEventListener('abort', onAbort)
  try {
    for (;;) {
      signal?.throwIfAborted()
      const { done, value } = await new Promise<IteratorResult<unknown>>((resolve, reject) => {
        interrupt = reject
        pieces.next().then(resolve, reject)
      })
      if (done) return
      yield toBytes(value)
    }
  } finally {
    signal?.removeEventListener('abort', onAbort)
    // Close the source without awaiting it, because a pending read delays the close. Ignore errors
    // from closing: the caller already has the original error.
    pieces.return(undefined).catch(() => {})
  }
}

function toBytes(piece: unknown): Uint8Array {
  if (typeof piece === 'string') return text.encode(piece)
  if (piece instanceof ArrayBuffer) return new Uint8Array(piece)
  if (ArrayBuffer.isView(piece)) {
    return new Uint8Array(piece.buffer, piece.byteOffset, piece.byteLength)
  }
  throw invalid(
    `the content must be a string, bytes, a Blob or a stream of bytes, not ${describeValue(piece)}`
  )
}
