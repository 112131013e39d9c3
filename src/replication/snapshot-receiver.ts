import { probe } from '../platform/code-probe.ts'
import { compareBytes, equalBytes, Malformed } from '../protocol/bytes.ts'
import { SYSTEM_GROUP } from '../protocol/ids.ts'
import { decodeStatePage, type SnapshotChunk, type StateEntry } from '../protocol/node-messages.ts'
import { decodeConfiguration } from '../raft/codec.ts'
import type { SnapshotMetadata } from '../raft/types.ts'
import { IntegrityCheck } from '../state/integrity-check.ts'
import type { SnapshotWriter } from '../storage/write-back-cache.ts'

export interface ReceiverDeps {
  /** Every chunk below `next` is kept. */
  readonly acknowledge: (next: number) => void
  /** All chunks are kept: the state may take the old one's place. */
  readonly onComplete: () => void
  /**
   * The records are not those of one flush: none of them may be used. Nothing is called after it.
   */
  readonly onDamaged: () => void
  readonly onFault: (onFault: Error) => void
}

/** Collects one snapshot into a generation of its own beside the state in use. */
export class SnapshotReceiver {
  readonly first: SnapshotChunk
  readonly metadata: SnapshotMetadata
  /** When its sender last said something, on the monotonic clock. */
  lastChunkAt = 0
  readonly #writer: SnapshotWriter
  readonly #deps: ReceiverDeps
  #receivedChunks = 0
  #durableChunks = 0
  /** Of chunks that were taken while others are being written: they go together, in one sync. */
  #buffered: StateEntry[] = []
  #writing = false
  #hasLastChunk = false
  #complete = false
  #ended = false
  readonly #check = new IntegrityCheck()
  /** Of the entry that came last. */
  #previousKey: Uint8Array | undefined

  /** `mark` is what the first chunk says it stands at. */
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

  /** Bound to group, replica, term, index and transfer (design §5 rule 6). */
  matches(chunk: SnapshotChunk): boolean {
    const { from, to, term, transfer, metadata } = this.first
    const same = chunk.from === from && chunk.to === to && chunk.term === term
    return same && chunk.transfer === transfer && equalBytes(chunk.metadata, metadata)
  }

  /** Gives up what was collected. Nothing of the shell is called any more. */
  abort(): void {
    this.#ended = true
    this.#writer.abort()
  }

  /** Puts what was collected in the place of the state. Requires: complete. */
  finish(done: Parameters<SnapshotWriter['finish']>[1]): void {
    this.#writer.finish([], done)
  }

  /**
   * A chunk that is not the next one is asked for again by the acknowledgement. Throws Malformed at
   * a page that cannot be read.
   */
  receive(chunk: SnapshotChunk & { readonly page: Uint8Array }): void {
    if (chunk.sequence !== this.#receivedChunks || this.#complete) {
      probe('partition: a chunk is not the next one')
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

  /**
   * A sender whose disk rots must not pass it on: what does not add up to its hashes is refused, as
   * is what stands elsewhere than it was announced for, or cannot be read by this version.
   */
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
