import { probe } from '../../../base/platform/code-probe.ts'
import { equalBytes } from '../../../base/protocol/bytes.ts'
import {
  decodeStatePage,
  type SnapshotChunk,
  type StateEntry
} from '../../../base/protocol/links/node-messages.ts'
import type { SnapshotWriter } from '../../storage/write-back-cache.ts'
import { type Manifest, SnapshotCheck } from './manifest.ts'

interface ReceiverDeps {
  /** Returns whether the disk has room for a write. If not, the transfer waits for `resume`. */
  readonly takeSpace: (bytes: number) => boolean
  /** Reports that every chunk below `next` is durable. */
  readonly acknowledge: (next: number) => void
  /** Called when all chunks are durable and the snapshot can be installed. */
  readonly onComplete: () => void
  /** Called instead after `skipWrites`. */
  readonly onVerified: () => void
  /** Called when the snapshot fails verification. No other callback follows. */
  readonly onDamaged: () => void
  readonly onFault: (fault: Error) => void
}

/**
 * Writes an incoming snapshot to the store as a separate copy of each partition (a new
 * generation). The states in use are not touched.
 */
export class SnapshotReceiver {
  readonly first: SnapshotChunk
  readonly manifest: Manifest
  /** Monotonic ms. */
  lastChunkAt = 0
  /** The size of the write in progress, which the disk may not show yet. */
  writingBytes = 0
  readonly #writer: SnapshotWriter
  readonly #deps: ReceiverDeps
  #receivedChunks = 0
  #durableChunks = 0
  /** Rows that arrived while a write was in progress. The next write stores them together. */
  #buffered: StateEntry[] = []
  #writing = false
  #isPaused = false
  #skipsWrites = false
  #hasLastChunk = false
  #complete = false
  #ended = false
  readonly #check: SnapshotCheck

  constructor(
    first: SnapshotChunk,
    manifest: Manifest,
    writer: SnapshotWriter,
    deps: ReceiverDeps
  ) {
    this.first = { ...first, metadata: first.metadata.slice() }
    this.manifest = manifest
    this.#check = new SnapshotCheck(first.group, manifest)
    this.#writer = writer
    this.#deps = deps
  }

  get isComplete(): boolean {
    return this.#complete
  }

  get isPaused(): boolean {
    return this.#isPaused
  }

  /** Tries a paused write again. Repeats the last ack meanwhile, so that the sender waits. */
  resume(): void {
    this.#write()
    if (this.#isPaused) this.#deps.acknowledge(this.#durableChunks)
  }

  /** Deletes what a paused transfer has stored, and only verifies the rest. */
  skipWrites(): void {
    this.#skipsWrites = true
    this.#writer.abort()
    this.#write()
  }

  /** Whether `chunk` is part of this transfer. Chunks of different transfers must never mix. */
  matches(chunk: SnapshotChunk): boolean {
    const { from, to, term, transfer, metadata } = this.first
    const same = chunk.from === from && chunk.to === to && chunk.term === term
    return same && chunk.transfer === transfer && equalBytes(chunk.metadata, metadata)
  }

  abort(): void {
    this.#ended = true
    this.#writer.abort()
  }

  /** Replaces the states with the snapshot, which must be complete. */
  finish(...[dropped, done]: Parameters<SnapshotWriter['finish']>): void {
    this.#writer.finish(dropped, done)
  }

  /**
   * Buffers a chunk for writing. If the chunk is out of order, repeats the last ack instead. Throws
   * Malformed.
   */
  receive(chunk: SnapshotChunk & { readonly page: Uint8Array }): void {
    if (chunk.sequence !== this.#receivedChunks || this.#complete) {
      probe('replication: a snapshot chunk arrives out of order')
      if (!this.#complete) this.#deps.acknowledge(this.#durableChunks)
      return
    }
    const { last } = chunk
    const entries = decodeStatePage(chunk.page)
    this.#receivedChunks++
    if (this.#check.add(entries, last) !== undefined) {
      this.abort()
      this.#deps.onDamaged()
      return
    }
    for (const entry of entries) this.#buffered.push(entry)
    this.#hasLastChunk = last
    if (!this.#writing && !this.#isPaused) this.#write()
  }

  #write(): void {
    const receivedChunks = this.#receivedChunks
    const hasLastChunk = this.#hasLastChunk
    const entries = this.#buffered
    const bytes = entries.reduce((sum, [key, value]) => sum + key.length + value.length, 0)
    this.#isPaused = !this.#skipsWrites && !this.#deps.takeSpace(bytes)
    if (this.#isPaused) return
    this.#buffered = []
    this.#writing = true
    this.writingBytes = this.#skipsWrites ? 0 : bytes
    const onWritten = (fault?: Error): void => {
      this.#writing = false
      this.writingBytes = 0
      if (fault !== undefined) {
        this.#deps.onFault(fault)
        return
      }
      if (this.#ended) return
      this.#durableChunks = receivedChunks
      if (hasLastChunk) {
        this.#complete = true
        if (this.#skipsWrites) this.#deps.onVerified()
        else this.#deps.onComplete()
        return
      }
      this.#deps.acknowledge(receivedChunks)
      if (this.#receivedChunks > receivedChunks) this.#write()
    }
    if (this.#skipsWrites) onWritten()
    else this.#writer.put(entries, onWritten)
  }
}
