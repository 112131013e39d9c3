import { unreachable } from '../../../base/platform/assert.ts'
import { pairsOf } from '../../../client/redis/pairs.ts'
import {
  type ByteString,
  isArrayReply,
  type Reply,
  type TaggedReply
} from '../../../client/redis/reply.ts'
import { ITEMS_PER_STEP, type Steps } from '../../../client/redis/steps.ts'
import { formatDouble } from '../engine/numbers.ts'

type TaggedAggregate = Extract<TaggedReply, { readonly items: unknown }>

export function encodeReply(reply: Reply, isResp3: boolean): ByteString {
  if (typeof reply === 'string') return bulk(reply)
  if (typeof reply !== 'object') return `:${reply}\r\n`
  if (reply === null) return isResp3 ? '_\r\n' : '$-1\r\n'
  return isArrayReply(reply) ? aggregate('*', reply, isResp3) : encodeTagged(reply, isResp3)
}

/** Whether encoding the reply would take more than two steps. */
export function hasManyItems(reply: Reply): boolean {
  return isAggregate(reply) && itemsLeft(reply, 2 * ITEMS_PER_STEP) < 0
}

function itemsLeft(aggregate: readonly Reply[] | TaggedAggregate, allowed: number): number {
  const items = 'items' in aggregate ? aggregate.items : aggregate
  let left = allowed - items.length
  for (const item of items) {
    if (left < 0) break
    if (isAggregate(item)) left = itemsLeft(item, left)
  }
  return left
}

/** The reply to a transaction remains an array, because the connection looks at its items. */
export function* encodeInSteps(
  reply: Reply,
  isResp3: boolean,
  isTransaction: boolean
): Steps<Reply> {
  let count = 0
  function* encode(one: Reply): Steps<Reply> {
    const texts: ByteString[] = []
    const parts: ByteString[] = []
    for (const part of encodeInParts(one, isResp3)) {
      parts.push(part)
      if (++count % (2 * ITEMS_PER_STEP) !== 0) continue
      texts.push(parts.splice(0).join(''))
      yield
    }
    return { kind: 'encoded', text: [...texts, parts.join('')].join('') }
  }
  yield
  if (!isTransaction || !isArrayReply(reply)) return yield* encode(reply)
  const items: Reply[] = []
  for (const item of reply) items.push(isAggregate(item) ? yield* encode(item) : item)
  return items
}

/** Like `encodeReply`, one element at a time. */
function* encodeInParts(reply: Reply, isResp3: boolean): Generator<ByteString> {
  if (!isAggregate(reply)) {
    yield encodeReply(reply, isResp3)
    return
  }
  const [type, items] = isArrayReply(reply) ? ['*', reply] : layoutOf(reply, isResp3)
  yield header(type, items)
  for (const item of items) {
    if (isAggregate(item)) yield* encodeInParts(item, isResp3)
    else yield encodeReply(item, isResp3)
  }
}

function isAggregate(reply: Reply): reply is readonly Reply[] | TaggedAggregate {
  return typeof reply === 'object' && reply !== null && (isArrayReply(reply) || 'items' in reply)
}

/** Encodes a part of an array of strings, which is the same in RESP2 and RESP3. */
export const encodeItems = (items: readonly ByteString[]): ByteString =>
  items.map((item) => bulk(item)).join('')

/** `parts` are results of `encodeItems`, with `count` items in all. */
export function arrayOfEncoded(count: number, parts: readonly ByteString[]): Reply {
  return { kind: 'encoded', text: `*${count}\r\n${parts.join('')}` }
}

function encodeTagged(reply: TaggedReply, isResp3: boolean): ByteString {
  switch (reply.kind) {
    case 'status':
      return reply.text === 'OK' ? '+OK\r\n' : `+${oneLine(reply.text)}\r\n`
    case 'error':
      return `-${oneLine(reply.text)}\r\n`
    case 'encoded':
      return reply.text
    case 'null-array':
      return isResp3 ? '_\r\n' : '*-1\r\n'
    case 'double':
      return isResp3 ? `,${formatDouble(reply.value)}\r\n` : bulk(formatDouble(reply.value))
    case 'boolean':
      return isResp3 ? `#${reply.value ? 't' : 'f'}\r\n` : `:${Number(reply.value)}\r\n`
    case 'big-number':
      return isResp3 ? `(${oneLine(reply.text)}\r\n` : bulk(oneLine(reply.text))
    case 'verbatim':
      return isResp3 ? bulk(`${reply.format}:${reply.text}`, '=') : bulk(reply.text)
    case 'set':
    case 'push':
    case 'map':
    case 'pairs':
    case 'paired-map':
      return aggregate(...layoutOf(reply, isResp3), isResp3)
    default:
      return unreachable(reply)
  }
}

function layoutOf(
  { kind, items }: TaggedAggregate,
  isResp3: boolean
): [type: string, items: readonly Reply[]] {
  switch (kind) {
    case 'set':
      return [isResp3 ? '~' : '*', items]
    case 'push':
      return [isResp3 ? '>' : '*', items]
    case 'map':
      return [isResp3 ? '%' : '*', items]
    case 'pairs':
      return ['*', isResp3 ? pairsOf(items) : items]
    case 'paired-map':
      return isResp3 ? ['%', items] : ['*', pairsOf(items)]
    default:
      return unreachable(kind)
  }
}

function bulk(text: ByteString, type = '$'): ByteString {
  return `${type}${text.length}\r\n${text}\r\n`
}

function header(type: string, { length }: readonly Reply[]): ByteString {
  return `${type}${type === '%' ? length / 2 : length}\r\n`
}

function aggregate(type: string, items: readonly Reply[], isResp3: boolean): ByteString {
  let text = header(type, items)
  for (const item of items) text += encodeReply(item, isResp3)
  return text
}

/**
 * Replaces line breaks, so that quoted user input cannot start another reply. Text with characters
 * above 255 is first encoded as UTF-8, because their low byte could also be a line break.
 */
function oneLine(text: string): ByteString {
  const bytes = /[\u0100-\uffff]/.test(text) ? Buffer.from(text).toString('latin1') : text
  return bytes.replace(/[\r\n]/g, ' ')
}
