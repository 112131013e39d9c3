import { unreachable } from '../../platform/assert.ts'
import { type ByteReader, type ByteWriter, Malformed } from '../bytes.ts'
import { readSession, type SessionId, writeSession } from '../ids.ts'
import {
  type DataOperation,
  dataOperationSize,
  readDataOperation,
  readKey,
  writeDataOperation
} from '../key-operation.ts'
import { SWEEP_BATCH_MAX } from '../limits.ts'
import { type PageSet, readPageSet, writePageSet } from './pages.ts'

/** Revision 0 means that the key is absent. */
export interface KeyRevision {
  readonly key: Uint8Array
  readonly revision: number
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
  { readonly type: 'evaluate'; readonly program: Uint8Array } | StoreBatch | SweepPages

/** Wire tags; they must never change. */
export const EVALUATION_OPERATION = { evaluate: 64, 'store-batch': 65, 'sweep-pages': 66 } as const

export function isEvaluationKind(kind: number): boolean {
  return kind >= EVALUATION_OPERATION.evaluate && kind <= EVALUATION_OPERATION['sweep-pages']
}

export function isEvaluationType(type: string | undefined): type is EvaluationOperation['type'] {
  return type === 'evaluate' || type === 'store-batch' || type === 'sweep-pages'
}

/** An upper bound of the encoded size. */
export function evaluationOperationSize(operation: EvaluationOperation): number {
  if (operation.type === 'evaluate') return operation.program.length + 8
  if (operation.type === 'sweep-pages') return operation.pages.length * 8 + 32
  let size = 48
  for (const { key } of operation.reads) size += key.length + 10
  for (const write of operation.writes) size += dataOperationSize(write)
  for (const { replies } of operation.answers) size += replies.length + 48
  return size
}

export function writeEvaluationOperation(writer: ByteWriter, operation: EvaluationOperation): void {
  writer.u8(EVALUATION_OPERATION[operation.type])
  switch (operation.type) {
    case 'evaluate':
      writer.bytes(operation.program)
      return
    case 'store-batch':
      writeBatch(writer, operation)
      return
    case 'sweep-pages':
      writePageSet(writer, operation.pageSet)
      writer.u8(operation.isLast ? 1 : 0).varint(operation.pages.length)
      for (const page of operation.pages) writer.varint(page)
      return
    default:
      unreachable(operation)
  }
}

/** Reads the fields after the tag `kind`, without copying bytes. Throws Malformed. */
export function readEvaluationOperation(reader: ByteReader, kind: number): EvaluationOperation {
  if (kind === EVALUATION_OPERATION.evaluate) return { type: 'evaluate', program: reader.bytes() }
  if (kind === EVALUATION_OPERATION['store-batch']) return readBatch(reader)
  const pageSet = readPageSet(reader)
  if (pageSet === '') throw new Malformed('the command to sweep pages has an empty page set id')
  const isLast = reader.boolean()
  const pages = reader.list(SWEEP_BATCH_MAX, () => reader.varint())
  return { type: 'sweep-pages', pageSet, pages, isLast }
}

function writeBatch(writer: ByteWriter, batch: StoreBatch): void {
  const { reads, writes, revisions, answers } = batch
  writer.varint(batch.index).varint(batch.counter).varint(reads.length)
  for (const { key, revision } of reads) writer.bytes(key).varint(revision)
  writer.varint(writes.length)
  for (const [at, write] of writes.entries()) {
    writer.varint(revisions[at] as number)
    writeDataOperation(writer, write)
  }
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
    writes.push(readDataOperation(reader, reader.u8()))
  }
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
  return { type: 'store-batch', index, counter, reads, writes, revisions, answers }
}
