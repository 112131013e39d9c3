import type { ByteReader, ByteWriter } from '../bytes.ts'
import type { Codec } from '../commands/operation-codec.ts'
import { anyCount, boolean, bytes, checked, layout, list, varint } from '../encoding/layout.ts'
import { type UnionOf, variant } from '../encoding/union.ts'
import { readSession, type SessionId, writeSession } from '../ids.ts'
import { DATA_CODEC, type DataOperation, readKey } from '../keys/operation.ts'
import { SWEEP_BATCH_MAX } from '../limits.ts'
import { PAGE_SET } from './pages.ts'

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

// The commands of each Redis write are written by hand for speed.

const EVALUATE: Codec<{ readonly type: 'evaluate'; readonly program: Uint8Array }> = {
  tags: [64],
  size: ({ program }) => program.length + 8,
  write: (writer, { program }) => writer.bytes(program),
  read: (reader) => ({ type: 'evaluate', program: reader.bytes() })
}
const BATCH: Codec<StoreBatch> = { tags: [65], size: batchSize, write: writeBatch, read: readBatch }

export type EvaluationOperation = UnionOf<typeof EVALUATION_CODECS>
export const EVALUATION_CODECS = {
  /** Redis commands for the leader to run. Only their effect is logged, as a `store-batch`. */
  evaluate: EVALUATE,
  'store-batch': BATCH,
  /**
   * The effect of a write that would take too long to apply at once. A replica only stores the
   * chunks, if the command directly follows the state that it names, and each `apply-chunk` then
   * applies one. Until the last, the partition serves no reads and runs no other command.
   */
  'store-chunks': variant(70, {
    index: varint,
    counter: varint,
    /** The group time of the evaluation. A key that was alive then does not count as expired. */
    time: varint,
    /** A disk that is almost full still accepts such a write. */
    onlyDeletes: boolean,
    /** Encoded `Chunk`s, which the leader has checked. There is at most one write per key. */
    chunks: list(anyCount, bytes()),
    answers: layout({ size: answersSize, write: writeAnswers, read: readAnswers })
  }),
  /** Applies the next stored chunk, if there is one. */
  'apply-chunk': variant(71),
  /** Deletes pages that no key refers to any more. It is idempotent. */
  'sweep-pages': variant(66, {
    pageSet: checked(
      PAGE_SET,
      (id) => !id && 'the command to sweep pages has an empty page set id'
    ),
    /** Whether `pages` are the last remaining pages of the page set. */
    isLast: boolean,
    pages: list(SWEEP_BATCH_MAX, varint)
  })
}

export type StoreChunks = Extract<EvaluationOperation, { type: 'store-chunks' }>
export type SweepPages = Extract<EvaluationOperation, { type: 'sweep-pages' }>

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
function answersSize(answers: readonly Answer[]): number {
  return answers.reduce((sum, { replies }) => sum + replies.length + 48, 48)
}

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
