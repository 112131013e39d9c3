import { unreachable } from '../../base/platform/assert.ts'
import { Malformed } from '../../base/protocol/bytes.ts'
import { readSession, writeSession } from '../../base/protocol/ids.ts'
import type { Confirmation } from '../../base/protocol/read.ts'
import type { Answer } from '../../base/protocol/redis/operations.ts'
import type { Completed, Lookups, SequenceNumber } from './call.ts'
import { type Call, ELSEWHERE, type Message, type Outcome, type WatchedKey } from './call.ts'
import {
  Decoder,
  Encoder,
  readNumber,
  readString,
  replyBytes,
  writeNumber,
  writeString
} from './codec.ts'
import { arePlacements, CATALOG_DATABASE } from './key-layout.ts'
import type { Argv, Blocked, ByteString } from './reply.ts'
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

export interface StoredRevision {
  readonly storedKey: ByteString
  readonly revision: number
}

export interface DatabaseSize {
  readonly bytes: number
  readonly isOversized: boolean
}

/** `watch` is like `revisions`, but also makes the leader track the creation of absent keys. */
export type FetchMode = 'heads' | 'revisions' | 'watch'

export interface ReadQuery {
  readonly type: 'read'
  readonly program: Program
  /** Present if the sender has a replica of the partition. */
  readonly confirmation?: Confirmation | undefined
}

/** The body of an `evaluate` or `await-keys` request. */
export type Query =
  | ReadQuery
  /**
   * Reads the main row of each key, and the given `pages` of the first key; see fetched-rows.ts.
   */
  | {
      readonly type: 'fetch'
      readonly storedKeys: readonly ByteString[]
      readonly pages: readonly number[]
      readonly mode: FetchMode
    }
  /**
   * Runs the program's single call as soon as it no longer blocks. An empty reply means that it is
   * still waiting. To cancel, send a program with the same `id` and no calls. Only one of the two
   * programs runs, and the cancellation gets that program's answer.
   */
  | {
      readonly type: 'wait'
      readonly id: CommandId
      readonly since: number
      readonly program: Program
    }
  | { readonly type: 'size'; readonly database: number }
  /** The numbers of keys in all databases. */
  | { readonly type: 'count' }
  /** See `listNewKeys`. */
  | {
      readonly type: 'new-keys'
      readonly start: ByteString
      readonly end: ByteString
      readonly limit: number
    }
  /**
   * A long poll. It gets an empty reply when any key's revision differs from the given one, or when
   * it times out.
   */
  | { readonly type: 'await-change'; readonly keys: readonly StoredRevision[] }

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
const FETCH_MODES: readonly FetchMode[] = ['heads', 'revisions', 'watch']
const BLOCKED_TYPES: readonly Blocked['type'][] = ['list', 'zset', 'stream']

export const encodeProgram = (program: Program): Uint8Array =>
  writeProgram(new Encoder(), program).finish()
export const decodeProgram = (bytes: Uint8Array): Program => readProgram(new Decoder(bytes))

export function encodeQuery(query: Query): Uint8Array {
  const encoder = new Encoder().number(QUERIES.indexOf(query.type))
  switch (query.type) {
    case 'read':
      encoder.optional(query.confirmation, writeConfirmation)
      return writeProgram(encoder, query.program).finish()
    case 'fetch':
      encoder.strings(query.storedKeys).list(query.pages, writeNumber)
      return encoder.number(FETCH_MODES.indexOf(query.mode)).finish()
    case 'wait': {
      const { session, seq, ackedUpTo, knownApplied } = query.id
      writeSession(encoder.fields, session)
      encoder.number(seq).number(ackedUpTo).number(knownApplied).number(query.since)
      return writeProgram(encoder, query.program).finish()
    }
    case 'count':
      return encoder.finish()
    case 'new-keys':
      return encoder.string(query.start).string(query.end).number(query.limit).finish()
    case 'size':
      return encoder.number(query.database).finish()
    case 'await-change':
      encoder.list(query.keys, (_, key) => encoder.string(key.storedKey).number(key.revision))
      return encoder.finish()
    default:
      return unreachable(query)
  }
}

export function decodeQuery(bytes: Uint8Array): Query {
  const decoder = new Decoder(bytes)
  const type = decoder.choice(QUERIES)
  switch (type) {
    case 'read':
      return {
        type,
        confirmation: decoder.optional(readConfirmation),
        program: readProgram(decoder)
      }
    case 'fetch': {
      const storedKeys = decoder.strings()
      return {
        type,
        storedKeys,
        pages: decoder.list(readNumber),
        mode: decoder.choice(FETCH_MODES)
      }
    }
    case 'wait': {
      const id = {
        session: readSession(decoder.fields),
        seq: decoder.number(),
        ackedUpTo: decoder.number(),
        knownApplied: decoder.number()
      }
      return { type, id, since: decoder.number(), program: readProgram(decoder) }
    }
    case 'count':
      return { type }
    case 'new-keys':
      return { type, start: decoder.string(), end: decoder.string(), limit: decoder.number() }
    case 'size':
      return { type, database: decoder.number(CATALOG_DATABASE) }
    case 'await-change': {
      const keys = decoder.list(() => ({ storedKey: decoder.string(), revision: decoder.number() }))
      return { type, keys }
    }
    default:
      return unreachable(type)
  }
}

export function encodeSize({ bytes, isOversized }: DatabaseSize): Uint8Array {
  return new Encoder().number(bytes).boolean(isOversized).finish()
}

export function decodeSize(body: Uint8Array): DatabaseSize {
  const decoder = new Decoder(body)
  return { bytes: decoder.number(), isOversized: decoder.boolean() }
}

/** Only nodes can read `lookups`. */
export function encodeOutcomes(outcomes: Outcomes, withLookups = false): Uint8Array {
  const write = withLookups ? writeWithLookups : writeOutcome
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
  encoder.optional(call.watched, writeWatched).optional(call.resumes, writeBlocked)
  encoder.optional(call.inputs, writeInputs)
}

function readCall(decoder: Decoder): Call {
  return {
    database: decoder.number(CATALOG_DATABASE),
    commands: decoder.list(readArgv),
    principal: decoder.boolean() ? decoder.fields.text() : '',
    watched: decoder.optional(readWatched),
    resumes: decoder.optional(readBlocked),
    inputs: decoder.optional(readInputs)
  }
}

const writeArgv = (encoder: Encoder, argv: Argv): Encoder => encoder.strings(argv)
const readArgv = (decoder: Decoder): Argv => decoder.strings()

function writeWatched(encoder: Encoder, watched: readonly WatchedKey[]): void {
  encoder.list(watched, (_, { database, key, revision, applied }) => {
    encoder.number(database).string(key).number(revision).number(applied)
  })
}

function readWatched(decoder: Decoder): readonly WatchedKey[] {
  return decoder.list(() => ({
    database: decoder.number(CATALOG_DATABASE),
    key: decoder.string(),
    revision: decoder.number(),
    applied: decoder.number()
  }))
}

function writeInputs(encoder: Encoder, inputs: NonNullable<Call['inputs']>): void {
  encoder.list([...inputs], (_, [name, value]) => encoder.string(name).reply(value))
}

function readInputs(decoder: Decoder): Call['inputs'] {
  return new Map(decoder.list(() => [decoder.string(), decoder.reply()] as const))
}

function writeBlocked(encoder: Encoder, blocked: Blocked): void {
  encoder.strings(blocked.keys).number(BLOCKED_TYPES.indexOf(blocked.type))
  encoder.fields.f64(blocked.timeoutMs)
  encoder.strings(blocked.retry).reply(blocked.timeoutReply).reply(blocked.immediateReply)
}

function readBlocked(decoder: Decoder): Blocked {
  return {
    kind: 'blocked',
    keys: decoder.strings(),
    type: decoder.choice(BLOCKED_TYPES),
    timeoutMs: decoder.fields.f64(),
    retry: decoder.strings(),
    timeoutReply: decoder.reply(),
    immediateReply: decoder.reply()
  }
}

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

function writeWithLookups(encoder: Encoder, outcome: Outcome): Encoder {
  if (outcome.type !== 'completed') return writeOutcome(encoder, outcome)
  return writeCompleted(encoder, outcome, outcome.lookups)
}

function writeCompleted(encoder: Encoder, outcome: Completed, lookups?: Lookups): Encoder {
  if (outcome.sequence !== undefined)
    encoder.number(OUTCOMES.indexOf('sequence')).list(outcome.sequence, writeSequenceNumber)
  encoder.number(OUTCOMES.indexOf(lookups ? 'completed-with-lookups' : 'completed'))
  if (lookups) encoder.number(lookups.hits).number(lookups.misses)
  encoder.reply(outcome.reply).list(outcome.messages, writeMessage)
  return encoder.boolean(outcome.hasChangedCatalog)
}

function readCompleted(decoder: Decoder, lookups: Lookups | undefined): Completed {
  return {
    type: 'completed',
    reply: decoder.reply(),
    messages: decoder.list(readMessage),
    hasChangedCatalog: decoder.boolean(),
    lookups
  }
}

function writeOutcome(encoder: Encoder, outcome: Outcome): Encoder {
  if (outcome.type === 'completed') return writeCompleted(encoder, outcome)
  encoder.number(OUTCOMES.indexOf(outcome.type))
  switch (outcome.type) {
    case 'waiting':
      writeBlocked(encoder, outcome.blocked)
      return encoder
        .list(outcome.revisions, writeNumber)
        .number(outcome.time)
        .number(outcome.applied)
    case 'catalog':
      return encoder.string(outcome.name).optional(outcome.value, writeString)
    case 'keys':
      return encoder.number(outcome.database).string(outcome.pattern)
    case 'scan':
      return encoder
        .number(outcome.database)
        .string(outcome.cursor)
        .string(outcome.pattern)
        .number(outcome.count)
    case 'command':
      return encoder.number(outcome.database).strings(outcome.argv)
    case 'subscriptions':
      return encoder.optional(outcome.channels, writeArgv)
    case 'elsewhere':
      return encoder
    case 'held':
      return encoder.string(outcome.storedKey)
    case 'unplaced':
      return encoder.number(outcome.database)
    case 'large-reply':
      return encoder.number(outcome.bytes)
    case 'running':
      return encoder.number(outcome.ticket)
    default:
      return unreachable(outcome)
  }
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
  switch (type) {
    case 'completed':
      return readCompleted(decoder, undefined)
    case 'sequence':
      return withSequence(decoder.list(readSequenceNumber), readOutcome(decoder))
    case 'completed-with-lookups':
      return readCompleted(decoder, readLookups(decoder))
    case 'waiting':
      return {
        type,
        blocked: readBlocked(decoder),
        revisions: decoder.list(readNumber),
        time: decoder.number(),
        applied: decoder.number()
      }
    case 'catalog':
      return { type, name: decoder.string(), value: decoder.optional(readString) }
    case 'keys':
      return { type, database: decoder.number(CATALOG_DATABASE), pattern: decoder.string() }
    case 'scan':
      return {
        type,
        database: decoder.number(CATALOG_DATABASE),
        cursor: decoder.string(),
        pattern: decoder.string(),
        count: decoder.number()
      }
    case 'command':
      return { type, database: decoder.number(CATALOG_DATABASE), argv: decoder.strings() }
    case 'subscriptions':
      return { type, channels: decoder.optional(readArgv) }
    case 'elsewhere':
      return ELSEWHERE
    case 'held':
      return { type, storedKey: decoder.string() }
    case 'unplaced':
      return { type, database: decoder.number(CATALOG_DATABASE) }
    case 'large-reply':
      return { type, bytes: decoder.number() }
    case 'running':
      return { type, ticket: decoder.number() }
    default:
      return unreachable(type)
  }
}
