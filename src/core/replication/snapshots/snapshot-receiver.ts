import { probe } from '../../../base/platform/code-probe.ts'
import { compareBytes, equalBytes, Malformed } from '../../../base/protocol/bytes.ts'
import { SYSTEM_GROUP } from '../../../base/protocol/ids.ts'
import {
  decodeStatePage,
  type SnapshotChunk,
  type StateEntry
} from '../../../base/protocol/node-messages.ts'
import { decodeConfiguration } from '../../raft/codec.ts'
import type { SnapshotMetadata } from '../../raft/types.ts'
import { IntegrityCheck } from '../../state/integrity-check.ts'
import type { SnapshotWriter } from '../../storage/cache/write-back-cache.ts'

interface ReceiverDeps {
  /** Reports that every chunk below `next` is durable. */
  readonly acknowledge: (next: number) => void
  /** Called when all chunks are durable and the snapshot can be installed. */
  readonly onComplete: () => void
  /** Called when the snapshot fails verification. No other callback follows. */
  readonly onDamaged: () => void
  readonly onFault: (fault: Error) => void
}

/**
 * Writes an incoming snapshot to the store as a separate copy of the group's state (a new
 * generation). The state in use is not touched.
 */
export class SnapshotReceiver {
  readonly first: SnapshotChunk
  readonly metadata: SnapshotMetadata
  /** Monotonic ms. */
  lastChunkAt = 0
  readonly #writer: SnapshotWriter
  readonly #deps: ReceiverDeps
  #receivedChunks = 0
  #durableChunks = 0
  /** Rows that arrived while a write was in progress. The next write stores them together. */
  #buffered: StateEntry[] = []
  #writing = false
  #hasLastChunk = false
  #complete = false
  #ended = false
  readonly #check = new IntegrityCheck()
  #previousKey: Uint8Array | undefined

  constructor(
    first: SnapshotChunk,
    metadata: SnapshotMetadata,
    writer: SnapshotWriter,
    deps: ReceiverDeps
  ) {
    this.first = { ...first, metadata: first.metadata.slice() }
    this.metadata = metadata
    this.#writer = writer
    this.#deps = deps
  }

  get isComplete(): boolean {
    return this.#complete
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

  /** Replaces the state with the snapshot, which must be complete. */
  finish(done: Parameters<SnapshotWriter['finish']>[1]): void {
    this.#writer.finish([], done)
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
    if (!this.#verify(entries, last)) {
      this.abort()
      this.#deps.onDamaged()
      return
    }
    for (const entry of entries) this.#buffered.push(entry)
    this.#hasLastChunk = last
    if (!this.#writing) this.#write()
  }

  #write(): void {
    const receivedChunks = this.#receivedChunks
    const hasLastChunk = this.#hasLastChunk
    const entries = this.#buffered
    this.#buffered = []
    this.#writing = true
    this.#writer.put(entries, (fault) => {
      this.#writing = false
      if (fault !== undefined) {
        this.#deps.onFault(fault)
        return
      }
      if (this.#ended) return
      this.#durableChunks = receivedChunks
      if (hasLastChunk) {
        this.#complete = true
        this.#deps.onComplete()
        return
      }
      this.#deps.acknowledge(receivedChunks)
      if (this.#receivedChunks > receivedChunks) this.#write()
    })
  }

  /** Checks key order, hashes and log position, so that a sender's disk damage cannot spread. */
  #verify(entries: readonly StateEntry[], last: boolean): boolean {
    try {
      for (const [key, value] of entries) {
        const previousKey = this.#previousKey
        if (previousKey !== undefined && compareBytes(previousKey, key) >= 0) return false
        this.#previousKey = key
        this.#check.add(key, value)
      }
      if (!last) return true
      const { index, term, configuration } = this.#check.finish()
      decodeConfiguration(configuration)
      const isComplete = this.first.group !== SYSTEM_GROUP || this.#check.hasClusterMap
      return isComplete && index === this.metadata.index && term === this.metadata.term
    } catch (error) {
      if (error instanceof Malformed) return false
      throw error
    }
  }
}
