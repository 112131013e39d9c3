import { Malformed } from '../../base/protocol/bytes.ts'
import {
  anyCount,
  boolean,
  type Layout,
  list,
  mapOf,
  type ValueOf,
  varint
} from '../../base/protocol/encoding/layout.ts'
import { struct } from '../../base/protocol/encoding/struct.ts'
import { HEX_ID } from '../../base/protocol/ids.ts'
import type { Confirmation } from '../../base/protocol/reads/read.ts'
import type { Answer } from '../../base/protocol/redis/operations.ts'
import {
  BLOCKED,
  type Call,
  type Completed,
  DATABASE,
  type Lookups,
  type Message,
  type Outcome,
  type SequenceNumber,
  UNFINISHED,
  WATCHED_KEY
} from './call.ts'
import {
  byEncoder,
  Decoder,
  Encoder,
  messageOf,
  oneOf,
  REPLY,
  readNumber,
  replyBytes,
  STRING,
  STRINGS,
  type TypedBy,
  writeNumber
} from './codec.ts'
import { arePlacements, CATALOG_DATABASE } from './key-layout.ts'
import type { Argv } from './reply.ts'
import type { Settings } from './settings.ts'
import type { Steps } from './steps.ts'

/**
 * The calls that one node sends to one leader. Each element of `runs` holds consecutive calls of
 * one connection, and is answered with a list of outcomes. That list ends after the first call that
 * is not completed, or earlier if the batch is full; the remaining calls were not evaluated.
 */
export interface Program {
  readonly settings: Settings
  readonly runs: readonly (readonly Call[])[]
  /**
   * For each run of writes, what the sender has reserved for the replies. Without this list, their
   * size is not limited. Every program of a Redis connection has it; for
   * reads it is empty.
   */
  readonly reservedBytes?: readonly number[] | undefined
}

export type Outcomes = readonly (readonly Outcome[])[]

/** Identifies a command within its session, so that retries can be recognized. */
export type CommandId = Omit<Answer, 'replies'>

/**
 * The sessions in which one process waits begin with the same digits. So a leader knows which waits
 * belong together, even if a relay has passed them on.
 */
export const ORIGIN_DIGITS = 8

export type StoredRevision = ValueOf<typeof STORED_REVISION>
const STORED_REVISION = struct({ storedKey: STRING, revision: varint })

export type DatabaseSize = ReturnType<typeof DATABASE_SIZE.decode>
export const DATABASE_SIZE = messageOf(struct({ bytes: varint, isOversized: boolean }))

/** `watch` is like `revisions`, but also makes the leader track the creation of absent keys. */
export type FetchMode = ValueOf<typeof FETCH_MODE>
const FETCH_MODE = oneOf('heads', 'revisions', 'watch')

export interface ReadQuery {
  readonly type: 'read'
  readonly program: Program
  /** Present if the sender has a replica of the partition. */
  readonly confirmation?: Confirmation | undefined
}

/** The body of an `evaluate` or `await-keys` request. */
export type Query = ReadQuery | TypedBy<typeof OTHER_QUERIES>
const OTHER_QUERIES = {
  /**
   * Reads the main row of each key, and the given `pages` of the first key; see fetched-rows.ts.
   */
  fetch: struct({ storedKeys: STRINGS, pages: list(anyCount, varint), mode: FETCH_MODE }),
  /**
   * Runs the program's single call as soon as it no longer blocks. An empty reply means that it is
   * still waiting. To cancel, send a program with the same `id` and no calls. Only one of the two
   * programs runs, and the cancellation gets that program's answer.
   */
  wait: struct({
    id: struct({ session: HEX_ID, seq: varint, ackedUpTo: varint, knownApplied: varint }),
    since: varint,
    program: byEncoder(writeProgram, readProgram)
  }),
  size: struct({ database: DATABASE }),
  /** The numbers of keys in all databases. */
  count: struct(),
  /** See `listNewKeys`. */
  'new-keys': struct({ start: STRING, end: STRING, limit: varint }),
  /**
   * A long poll. It gets an empty reply when any key's revision differs from the given one, or when
   * it times out.
   */
  'await-change': struct({ keys: list(anyCount, STORED_REVISION) })
}

/** A leader answers a long poll after this time, so that the sender can detect a dead leader. */
export const POLL_MS = 2_000

// These values are encoded as their index, so never reorder them.
const QUERIES: readonly Query['type'][] = [
  'read',
  'fetch',
  'wait',
  'await-change',
  'size',
  'count',
  'new-keys'
]
const OUTCOMES: readonly (Outcome['type'] | 'completed-with-lookups' | 'sequence')[] = [
  'completed',
  'waiting',
  'catalog',
  'keys',
  'elsewhere',
  'held',
  'unplaced',
  'large-reply',
  'scan',
  'command',
  'subscriptions',
  'completed-with-lookups',
  'running',
  'sequence'
]
const WATCHED_KEYS = list(anyCount, WATCHED_KEY)
const CALL_INPUTS = mapOf(anyCount, STRING, REPLY)

// Every Redis command needs a program and a completed outcome, so these are written by hand.

export const encodeProgram = (program: Program): Uint8Array =>
  writeProgram(new Encoder(), program).finish()
export const decodeProgram = (bytes: Uint8Array): Program => readProgram(new Decoder(bytes))

export function encodeQuery(query: Query): Uint8Array {
  const encoder = new Encoder().number(QUERIES.indexOf(query.type))
  if (query.type !== 'read')
    return encoder.write(fieldsOf(OTHER_QUERIES, query.type), query).finish()
  encoder.optional(query.confirmation, writeConfirmation)
  return writeProgram(encoder, query.program).finish()
}

export function decodeQuery(bytes: Uint8Array): Query {
  const decoder = new Decoder(bytes)
  const type = decoder.choice(QUERIES)
  if (type !== 'read') return { type, ...decoder.read(fieldsOf(OTHER_QUERIES, type)) } as Query
  return { type, confirmation: decoder.optional(readConfirmation), program: readProgram(decoder) }
}

const fieldsOf = <Table>(table: Table, type: keyof Table) => table[type] as Layout<object>

/** Only nodes can read `lookups`. */
export function encodeOutcomes(outcomes: Outcomes, withLookups = false): Uint8Array {
  const write = (encoder: Encoder, outcome: Outcome) => writeOutcome(encoder, outcome, withLookups)
  return new Encoder().list(outcomes, (encoder, run) => encoder.list(run, write)).finish()
}

export function decodeOutcomes(bytes: Uint8Array): Outcomes {
  return new Decoder(bytes).list((decoder) => decoder.list(readOutcome))
}

/** Like `decodeOutcomes`, with pauses within large replies. */
export function* decodeOutcomesInSteps(bytes: Uint8Array): Steps<Outcomes> {
  const decoder = new Decoder(bytes)
  const runs: Outcome[][] = []
  for (let runsLeft = decoder.number(bytes.length); runsLeft > 0; runsLeft--) {
    const run: Outcome[] = []
    for (let left = decoder.number(bytes.length); left > 0; left--)
      run.push(yield* readOutcomeInSteps(decoder))
    runs.push(run)
  }
  return runs
}

/** An upper bound of the encoded size. */
export function callBytes({ commands, principal, watched, resumes, inputs }: Call): number {
  let bytes = replyBytes(commands) * (resumes === undefined ? 1 : 4) + 3 * principal.length
  if (watched !== undefined) for (const { key } of watched) bytes += key.length + 20
  if (inputs !== undefined) bytes += replyBytes([...inputs])
  return bytes
}

/** An upper bound of the encoded size. */
export function outcomeBytes(outcome: Outcome): number {
  if (outcome.type !== 'completed') return encodeOutcomes([[outcome]]).length
  let bytes = replyBytes(outcome.reply) + (outcome.lookups === undefined ? 8 : 20)
  for (const { channel, payload } of outcome.messages) bytes += channel.length + payload.length + 16
  return bytes + 16 * (outcome.sequence?.length ?? 0)
}

function writeProgram(encoder: Encoder, { settings, runs, reservedBytes }: Program): Encoder {
  encoder.string(settings.placements).string(settings.events)
  encoder.list(runs, (_, run) => encoder.list(run, writeCall))
  return reservedBytes === undefined ? encoder : encoder.list(reservedBytes, writeNumber)
}

function readProgram(decoder: Decoder): Program {
  const settings = { placements: decoder.string(), events: decoder.string() }
  if (!arePlacements(settings.placements)) throw new Malformed('invalid placements of databases')
  const runs = decoder.list(() => decoder.list(readCall))
  if (decoder.fields.remaining === 0) return { settings, runs }
  return { settings, runs, reservedBytes: decoder.list(readNumber) }
}

function writeConfirmation(encoder: Encoder, { replica, term }: Confirmation): void {
  encoder.number(replica).number(term)
}

function readConfirmation(decoder: Decoder): Confirmation {
  return { replica: decoder.number(), term: decoder.number() }
}

function writeCall(encoder: Encoder, call: Call): void {
  encoder.number(call.database).list(call.commands, writeArgv)
  encoder.optional(call.principal || undefined, ({ fields }, principal) => fields.text(principal))
  encoder.maybe(WATCHED_KEYS, call.watched).maybe(BLOCKED, call.resumes)
  encoder.maybe(CALL_INPUTS, call.inputs)
}

function readCall(decoder: Decoder): Call {
  return {
    database: decoder.number(CATALOG_DATABASE),
    commands: decoder.list(readArgv),
    principal: decoder.boolean() ? decoder.fields.text() : '',
    watched: decoder.boolean() ? decoder.read(WATCHED_KEYS) : undefined,
    resumes: decoder.boolean() ? decoder.read(BLOCKED) : undefined,
    inputs: decoder.boolean() ? decoder.read(CALL_INPUTS) : undefined
  }
}

const writeArgv = (encoder: Encoder, argv: Argv): Encoder => encoder.strings(argv)
const readArgv = (decoder: Decoder): Argv => decoder.strings()

export function writeMessage(encoder: Encoder, message: Message): void {
  encoder.string(message.channel).string(message.payload).boolean(message.isSharded)
  encoder.optional(message.replyIndex, writeNumber)
}

export function readMessage(decoder: Decoder): Message {
  return {
    channel: decoder.string(),
    payload: decoder.string(),
    isSharded: decoder.boolean(),
    replyIndex: decoder.optional(readNumber)
  }
}

export function writeSequenceNumber(encoder: Encoder, { group, number }: SequenceNumber): void {
  encoder.number(group).number(number)
}

export function readSequenceNumber(decoder: Decoder): SequenceNumber {
  return { group: decoder.number(), number: decoder.number() }
}

function writeOutcome(encoder: Encoder, outcome: Outcome, withLookups: boolean): Encoder {
  if (outcome.type !== 'completed') {
    encoder.number(OUTCOMES.indexOf(outcome.type))
    return encoder.write(fieldsOf(UNFINISHED, outcome.type), outcome)
  }
  const lookups = withLookups ? outcome.lookups : undefined
  if (outcome.sequence !== undefined)
    encoder.number(OUTCOMES.indexOf('sequence')).list(outcome.sequence, writeSequenceNumber)
  encoder.number(OUTCOMES.indexOf(lookups ? 'completed-with-lookups' : 'completed'))
  if (lookups) encoder.number(lookups.hits).number(lookups.misses)
  encoder.reply(outcome.reply).list(outcome.messages, writeMessage)
  return encoder.boolean(outcome.hasChangedCatalog)
}

const readLookups = (decoder: Decoder): Lookups => ({
  hits: decoder.number(),
  misses: decoder.number()
})

function withSequence(sequence: readonly SequenceNumber[], outcome: Outcome): Completed {
  if (outcome.type !== 'completed') throw new Malformed('an unfinished call has sequence numbers')
  return { ...outcome, sequence }
}

function* readOutcomeInSteps(decoder: Decoder): Steps<Outcome> {
  const type = decoder.choice(OUTCOMES)
  if (type === 'sequence')
    return withSequence(decoder.list(readSequenceNumber), yield* readOutcomeInSteps(decoder))
  if (type !== 'completed' && type !== 'completed-with-lookups') return readOutcome(decoder, type)
  const lookups = type === 'completed' ? undefined : readLookups(decoder)
  const reply = yield* decoder.replyInSteps()
  const messages: Message[] = []
  for (let left = decoder.number(decoder.fields.remaining); left > 0; left--) {
    messages.push(readMessage(decoder))
    if (decoder.isPauseDue()) yield
  }
  return { type: 'completed', reply, messages, hasChangedCatalog: decoder.boolean(), lookups }
}

function readOutcome(decoder: Decoder, type = decoder.choice(OUTCOMES)): Outcome {
  if (type === 'sequence')
    return withSequence(decoder.list(readSequenceNumber), readOutcome(decoder))
  if (type !== 'completed' && type !== 'completed-with-lookups')
    return { type, ...decoder.read(fieldsOf(UNFINISHED, type)) } as Outcome
  const lookups = type === 'completed' ? undefined : readLookups(decoder)
  const reply = decoder.reply()
  const messages = decoder.list(readMessage)
  return { type: 'completed', reply, messages, hasChangedCatalog: decoder.boolean(), lookups }
}
