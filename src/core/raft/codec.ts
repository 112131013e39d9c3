import { unreachable } from '../../base/platform/assert.ts'
import { ByteReader, ByteWriter, Malformed } from '../../base/protocol/bytes.ts'
import type { Member } from '../../base/protocol/cluster/map.ts'
import { bytes, converted } from '../../base/protocol/encoding/layout.ts'
import type { LogId, ReplicaId } from '../../base/protocol/ids.ts'
import { LOG_NUMBER_MAX } from '../../base/protocol/limits.ts'
import type {
  Configuration,
  Entry,
  EntryKind,
  Index,
  Message,
  SnapshotMetadata,
  Term
} from './types.ts'

// Integers are varints; texts and byte strings are length-prefixed.
//
//   configuration   version:u8=1  count  { replica  node:text  voter:u8 }*
//   joint           version:u8=2  count  { replica  node:text  halves:u8 }*
//   snapshot        index  term  configuration (may be empty at index 0)
//   head            count  { group  type:u8  from  to  term  fields }*
//   append          previousIndex  previousTerm  commit  count  { kind:u8  termStep  length }*
//
// Entry indexes are implicit. `termStep` is the difference from the previous entry's term. The body
// of a batch is the data of all entries, concatenated in the order of the head.

const CONFIGURATION_VERSION = 1
const JOINT_VERSION = 2
/** The bits of `halves`. A learner has neither. */
const INCOMING = 1
const OUTGOING = 2
const MEMBERS_MAX = 64
const NODE_ID_BYTES_MAX = 128
/** Upper bounds of the encoded sizes, used to keep a batch within the limit of a frame head. */
const ENTRY_HEAD_BYTES_MAX = 14
const FIELDS_BYTES_MAX = 64

const KINDS: readonly EntryKind[] = ['command', 'configuration', 'empty']
const TYPES: readonly Message['type'][] = [
  'append',
  'append-reply',
  'heartbeat',
  'heartbeat-reply',
  'vote',
  'pre-vote',
  'vote-reply',
  'pre-vote-reply',
  'timeout-now'
]

type Append = Extract<Message, { type: 'append' }>

export interface GroupMessage {
  readonly group: LogId
  readonly message: Message
}

/** `bodies` references the entries' data without copying, and must be sent in this order. */
interface EncodedMessages {
  readonly head: Uint8Array
  readonly bodies: readonly Uint8Array[]
}

export function encodeConfiguration(configuration: Configuration): Uint8Array {
  const writer = new ByteWriter()
  writeConfiguration(writer, configuration)
  return writer.finish()
}

/** Throws Malformed if the encoding is invalid, there is no voter or a replica appears twice. */
export function decodeConfiguration(input: Uint8Array): Configuration {
  const reader = new ByteReader(input)
  const configuration = readConfiguration(reader)
  reader.end()
  return configuration
}

export function encodeSnapshotMetadata(snapshot: SnapshotMetadata): Uint8Array {
  const writer = new ByteWriter().varint(snapshot.index).varint(snapshot.term)
  writeConfiguration(writer, snapshot.configuration)
  return writer.finish()
}

export function decodeSnapshotMetadata(input: Uint8Array): SnapshotMetadata {
  const reader = new ByteReader(input)
  const index = readNumber(reader)
  const term = readNumber(reader)
  const configuration = readConfiguration(reader, index === 0 ? 0 : 1)
  reader.end()
  return { index, term, configuration }
}

/** Snapshot metadata after its length. */
export const NESTED_SNAPSHOT = converted(bytes(), decodeSnapshotMetadata, encodeSnapshotMetadata)

/** Every write passes through these messages, so they are written by hand. */
export function encodeGroupMessages(batch: readonly GroupMessage[]): EncodedMessages {
  const writer = new ByteWriter(16 + 32 * batch.length)
  const bodies: Uint8Array[] = []
  writer.varint(batch.length)
  for (const { group, message } of batch) {
    writer.varint(group).u8(TYPES.indexOf(message.type))
    writer.varint(message.from).varint(message.to).varint(message.term)
    writeFields(writer, message, bodies)
  }
  return { head: writer.finish(), bodies }
}

/** Throws Malformed on invalid messages or entries. The entries' data are views into `body`. */
export function decodeGroupMessages(head: Uint8Array, body: Uint8Array): GroupMessage[] {
  const reader = new ByteReader(head)
  const data = new ByteReader(body)
  const count = reader.count(reader.remaining)
  const batch: GroupMessage[] = []
  for (let i = 0; i < count; i++) {
    const group = reader.varint()
    batch.push({ group, message: readMessage(reader, data) })
  }
  reader.end()
  data.end()
  return batch
}

/** The most bytes that `message` takes in a frame head, which excludes the entries' data. */
export function headBytesMax(message: Message): number {
  const entries = message.type === 'append' ? message.entries.length : 0
  return FIELDS_BYTES_MAX + entries * ENTRY_HEAD_BYTES_MAX
}

function writeConfiguration(writer: ByteWriter, { members, joint }: Configuration): void {
  writer.u8(joint === undefined ? CONFIGURATION_VERSION : JOINT_VERSION).varint(members.length)
  for (const { replica, node, voter } of members) {
    const incoming = (joint?.incoming.includes(replica) ?? voter) ? INCOMING : 0
    const outgoing = joint?.outgoing.includes(replica) ? OUTGOING : 0
    writer
      .varint(replica)
      .text(node)
      .u8(incoming | outgoing)
  }
}

function readConfiguration(reader: ByteReader, votersMin = 1): Configuration {
  const version = reader.u8()
  if (version !== CONFIGURATION_VERSION && version !== JOINT_VERSION)
    throw new Malformed(`unknown configuration version ${version}`)
  const halvesMax = version === JOINT_VERSION ? INCOMING | OUTGOING : INCOMING
  const count = reader.count(MEMBERS_MAX)
  const members: Member[] = []
  const outgoing: ReplicaId[] = []
  const incoming: ReplicaId[] = []
  for (let i = 0; i < count; i++) {
    const replica = reader.varint()
    const node = reader.text(NODE_ID_BYTES_MAX)
    const halves = reader.u8()
    if (halves > halvesMax) throw new Malformed(`replica ${replica} has the unknown role ${halves}`)
    members.push({ replica, node, voter: halves !== 0 })
    if ((halves & OUTGOING) !== 0) outgoing.push(replica)
    if ((halves & INCOMING) !== 0) incoming.push(replica)
  }
  const replicas = new Set(members.map((member) => member.replica))
  if (replicas.has(0)) throw new Malformed('the configuration contains the invalid replica 0')
  if (replicas.size !== members.length)
    throw new Malformed('the configuration lists a replica twice')
  if (incoming.length < votersMin) throw new Malformed('the configuration has no voter')
  if (version === CONFIGURATION_VERSION) return { members }
  if (outgoing.length === 0 || incoming.length === 0)
    throw new Malformed('a half of the joint configuration has no voter')
  return { members, joint: { outgoing, incoming } }
}

function writeFields(writer: ByteWriter, message: Message, bodies: Uint8Array[]): void {
  switch (message.type) {
    case 'append':
      writeAppend(writer, message, bodies)
      return
    case 'append-reply':
      writer.u8(message.rejected ? 1 : 0).varint(message.index)
      writer.varint(message.hintIndex).varint(message.hintTerm)
      return
    case 'heartbeat':
      writer.varint(message.commit)
      return
    case 'vote':
    case 'pre-vote':
      writer
        .varint(message.lastIndex)
        .varint(message.lastTerm)
        .u8(message.transfer ? 1 : 0)
      return
    case 'vote-reply':
    case 'pre-vote-reply':
      writer.u8(message.rejected ? 1 : 0)
      return
    case 'heartbeat-reply':
    case 'timeout-now':
      return
    default:
      unreachable(message)
  }
}

function writeAppend(writer: ByteWriter, message: Append, bodies: Uint8Array[]): void {
  writer.varint(message.previousIndex).varint(message.previousTerm).varint(message.commit)
  writer.varint(message.entries.length)
  let term = message.previousTerm
  for (const entry of message.entries) {
    writer.u8(KINDS.indexOf(entry.kind))
    writer.varint(entry.term - term).varint(entry.data.length)
    term = entry.term
    if (entry.data.length > 0) bodies.push(entry.data)
  }
}

function readMessage(reader: ByteReader, data: ByteReader): Message {
  const type = TYPES[reader.u8()]
  if (type === undefined) throw new Malformed('unknown message type')
  const from = reader.varint()
  const to = reader.varint()
  const term = readNumber(reader)
  if (from === 0 || to === 0) throw new Malformed('invalid replica 0 in a message')
  switch (type) {
    case 'append':
      return readAppend(reader, data, { from, to, term })
    case 'append-reply': {
      const rejected = reader.boolean()
      const index = reader.varint()
      return {
        type,
        from,
        to,
        term,
        rejected,
        index,
        hintIndex: reader.varint(),
        hintTerm: reader.varint()
      }
    }
    case 'heartbeat':
      return { type, from, to, term, commit: reader.varint() }
    case 'vote':
    case 'pre-vote': {
      const lastIndex = reader.varint()
      const lastTerm = reader.varint()
      return { type, from, to, term, lastIndex, lastTerm, transfer: reader.boolean() }
    }
    case 'vote-reply':
    case 'pre-vote-reply':
      return { type, from, to, term, rejected: reader.boolean() }
    case 'heartbeat-reply':
    case 'timeout-now':
      return { type, from, to, term }
    default:
      return unreachable(type)
  }
}

function readAppend(
  reader: ByteReader,
  data: ByteReader,
  envelope: Pick<Append, 'from' | 'to' | 'term'>
): Append {
  const previousIndex = readNumber(reader)
  const previousTerm = reader.varint()
  const commit = reader.varint()
  const count = reader.count(reader.remaining)
  const entries: Entry[] = []
  let term = previousTerm
  for (let index = previousIndex + 1; index <= previousIndex + count; index++) {
    const entry = readEntry(reader, data, { index, previousTerm: term })
    term = entry.term
    entries.push(entry)
  }
  if (term > envelope.term)
    throw new Malformed(`a message of term ${envelope.term} contains an entry of term ${term}`)
  const { from, to } = envelope
  return {
    type: 'append',
    from,
    to,
    term: envelope.term,
    previousIndex,
    previousTerm,
    commit,
    entries
  }
}

function readEntry(
  reader: ByteReader,
  data: ByteReader,
  position: { readonly index: Index; readonly previousTerm: Term }
): Entry {
  const kind = KINDS[reader.u8()]
  if (kind === undefined) throw new Malformed('unknown entry kind')
  // `readAppend` checks that the entry's term does not exceed the message's term.
  const term = position.previousTerm + reader.varint()
  const content = data.raw(reader.varint())
  // Validate now, because Raft decodes the configuration on append and must not throw there.
  if (kind === 'configuration') decodeConfiguration(content)
  return { index: position.index, term, kind, data: content }
}

function readNumber(reader: ByteReader): number {
  const number = reader.varint()
  if (number > LOG_NUMBER_MAX) throw new Malformed(`term or index ${number} is too large`)
  return number
}
