import { type ByteReader, type ByteWriter, Malformed } from '../bytes.ts'
import { readSession, type SessionId, writeSession } from '../ids.ts'
import { DATA_CODEC, type DataOperation, readKey } from '../key-operation.ts'
import { SWEEP_BATCH_MAX } from '../limits.ts'
import type { Codecs } from '../operation-codec.ts'
import { type PageSet, readPageSet, writePageSet } from './pages.ts'

/** Revision 0 means that the key is absent. */
export interface KeyRevision {
  readonly key: Uint8Array
  readonly revision: number
}

/**
 * A read that no replica finds current. A batch with it is applied only if it directly follows the
 * state that it names.
 */
export const ONLY_IF_UNCHANGED: KeyRevision = {
  key: Uint8Array.of(0),
  revision: Number.MAX_SAFE_INTEGER
}

/** The replies to one `evaluate` command, with that command's fields for detecting duplicates. */
export interface Answer {
  readonly session: SessionId
  readonly seq: number
  readonly ackedUpTo: number
  readonly knownApplied: number
  readonly replies: Uint8Array
}

/** The effect of a batch of `evaluate` commands. It applies entirely or not at all. */
export interface StoreBatch {
  readonly type: 'store-batch'
  /** The applied index and revision counter of the state on which the leader ran the batch. */
  readonly index: number
  readonly counter: number
  /** The keys that were read but not written. */
  readonly reads: readonly KeyRevision[]
  /** At most one write per key. */
  readonly writes: readonly DataOperation[]
  /** For each write, the revision of its key before the write. */
  readonly revisions: readonly number[]
  readonly answers: readonly Answer[]
}

/**
 * The effect of a write that would take too long to apply at once. A replica only stores the
 * chunks, if the command directly follows the state that it names, and each `apply-chunk` then
 * applies one. Until the last, the partition serves no reads and runs no other command.
 */
export interface StoreChunks extends Pick<StoreBatch, 'index' | 'counter' | 'answers'> {
  readonly type: 'store-chunks'
  /** The group time of the evaluation. A key that was alive then does not count as expired. */
  readonly time: number
  /** Encoded `Chunk`s, which the leader has checked. There is at most one write per key. */
  readonly chunks: readonly Uint8Array[]
  /** A disk that is almost full still accepts such a write. */
  readonly onlyDeletes: boolean
}

/** Deletes pages that no key refers to any more. It is idempotent. */
export interface SweepPages {
  readonly type: 'sweep-pages'
  readonly pageSet: PageSet
  readonly pages: readonly number[]
  /** Whether `pages` are the last remaining pages of the page set. */
  readonly isLast: boolean
}

export type EvaluationOperation =
  /** Redis commands for the leader to run. Only their effect is logged, as a `store-batch`. */
  | { readonly type: 'evaluate'; readonly program: Uint8Array }
  | StoreBatch
  | StoreChunks
  /** Applies the next stored chunk, if there is one. */
  | { readonly type: 'apply-chunk' }
  | SweepPages

export const EVALUATION_CODECS: Codecs<EvaluationOperation> = {
  evaluate: {
    tags: [64],
    size: ({ program }) => program.length + 8,
    write: (writer, { program }) => writer.bytes(program),
    read: (reader) => ({ type: 'evaluate', program: reader.bytes() })
  },
  'store-batch': { tags: [65], size: batchSize, write: writeBatch, read: readBatch },
  'store-chunks': {
    tags: [70],
    size: ({ chunks, answers }) =>
      chunks.reduce((sum, { length }) => sum + length + 8, answersSize(answers)),
    write(writer, { index, counter, time, onlyDeletes, chunks, answers }) {
      writer
        .varint(index)
        .varint(counter)
        .varint(time)
        .u8(onlyDeletes ? 1 : 0)
        .varint(chunks.length)
      for (const chunk of chunks) writer.bytes(chunk)
      writeAnswers(writer, answers)
    },
    read: (reader) => ({
      type: 'store-chunks',
      index: reader.varint(),
      counter: reader.varint(),
      time: reader.varint(),
      onlyDeletes: reader.boolean(),
      chunks: reader.list(reader.remaining, () => reader.bytes()),
      answers: readAnswers(reader)
    })
  },
  'apply-chunk': { tags: [71], size: () => 0, write() {}, read: () => ({ type: 'apply-chunk' }) },
  'sweep-pages': {
    tags: [66],
    size: ({ pages }) => pages.length * 8 + 32,
    write(writer, { pageSet, isLast, pages }) {
      writePageSet(writer, pageSet)
      writer.u8(isLast ? 1 : 0).varint(pages.length)
      for (const page of pages) writer.varint(page)
    },
    read(reader) {
      const pageSet = readPageSet(reader)
      if (pageSet === '') throw new Malformed('the command to sweep pages has an empty page set id')
      const isLast = reader.boolean()
      const pages = Array.from({ length: reader.count(SWEEP_BATCH_MAX) }, () => reader.varint())
      return { type: 'sweep-pages', pageSet, pages, isLast }
    }
  }
}

export function isEvaluation(operation: {
  readonly type: string
}): operation is EvaluationOperation {
  return Object.hasOwn(EVALUATION_CODECS, operation.type)
}

function batchSize({ reads, writes, answers }: StoreBatch): number {
  let size = answersSize(answers)
  for (const { key } of reads) size += key.length + 10
  for (const write of writes) size += DATA_CODEC.size(write)
  return size
}

/** Includes the fixed fields of the command. */
const answersSize = (answers: readonly Answer[]): number =>
  answers.reduce((sum, { replies }) => sum + replies.length + 48, 48)

function writeBatch(writer: ByteWriter, batch: StoreBatch): void {
  const { reads, writes, revisions, answers } = batch
  writer.varint(batch.index).varint(batch.counter).varint(reads.length)
  for (const { key, revision } of reads) writer.bytes(key).varint(revision)
  writer.varint(writes.length)
  for (const [at, write] of writes.entries()) {
    writer.varint(revisions[at] as number)
    DATA_CODEC.write(writer, write)
  }
  writeAnswers(writer, answers)
}

function writeAnswers(writer: ByteWriter, answers: readonly Answer[]): void {
  writer.varint(answers.length)
  for (const { session, seq, ackedUpTo, knownApplied, replies } of answers) {
    writeSession(writer, session)
    writer.varint(seq).varint(ackedUpTo).varint(knownApplied).bytes(replies)
  }
}

function readBatch(reader: ByteReader): StoreBatch {
  const index = reader.varint()
  const counter = reader.varint()
  const reads: KeyRevision[] = []
  for (let left = reader.count(reader.remaining); left > 0; left--) {
    reads.push({ key: readKey(reader), revision: reader.varint() })
  }
  const writes: DataOperation[] = []
  const revisions: number[] = []
  for (let left = reader.count(reader.remaining); left > 0; left--) {
    revisions.push(reader.varint())
    writes.push(DATA_CODEC.read(reader))
  }
  const answers = readAnswers(reader)
  return { type: 'store-batch', index, counter, reads, writes, revisions, answers }
}

function readAnswers(reader: ByteReader): readonly Answer[] {
  const answers: Answer[] = []
  for (let left = reader.count(reader.remaining); left > 0; left--) {
    answers.push({
      session: readSession(reader),
      seq: reader.varint(),
      ackedUpTo: reader.varint(),
      knownApplied: reader.varint(),
      replies: reader.bytes()
    })
  }
  return answers
}
