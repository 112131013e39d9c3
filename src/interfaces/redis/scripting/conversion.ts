import { unreachable } from '../../../base/platform/assert.ts'
import { pairsOf } from '../../../client/redis/pairs.ts'
import {
  doubleReply,
  errorReply,
  isArrayReply,
  mapReply,
  type Reply,
  setReply,
  statusReply,
  type TaggedReply
} from '../../../client/redis/reply.ts'
import { formatDouble, INT64_MIN } from '../engine/numbers.ts'
import { execution, LimitError, STRING_BYTES_MAX } from '../lua/execution.ts'
import { Table, type Value } from '../lua/values.ts'

// Converts between replies and Lua values by the rules in Redis's manual.

/**
 * Tables nested this deeply become an error reply. This stops the recursion if a table contains
 * itself.
 */
const REPLY_DEPTH_MAX = 64
/** Each element counts as this many bytes towards the size of a reply. */
const ELEMENT_BYTES = 16

export function toLua(reply: Reply, isResp3: boolean): Value {
  if (typeof reply === 'string' || typeof reply === 'number') return reply
  if (typeof reply === 'bigint') return Number(reply)
  if (reply === null) return isResp3 ? undefined : false
  if (isArrayReply(reply)) return new Table(reply.map((item) => toLua(item, isResp3)))
  return taggedToLua(reply, isResp3)
}

function taggedToLua(reply: TaggedReply, isResp3: boolean): Value {
  switch (reply.kind) {
    case 'status':
      return Table.of({ ok: reply.text })
    case 'error':
      return Table.of({ err: reply.text })
    case 'null-array':
      return toLua(null, isResp3)
    case 'double':
      return isResp3 ? Table.of({ double: reply.value }) : formatDouble(reply.value)
    case 'boolean':
      return isResp3 ? reply.value : Number(reply.value)
    case 'big-number':
      return isResp3 ? Table.of({ big_number: reply.text }) : reply.text
    case 'verbatim': {
      const content = Table.of({ format: reply.format, string: reply.text })
      return isResp3 ? Table.of({ verbatim_string: content }) : reply.text
    }
    case 'encoded':
      return reply.text
    case 'push':
      return toLua(reply.items, isResp3)
    case 'pairs':
      return toLua(isResp3 ? pairsOf(reply.items) : reply.items, isResp3)
    case 'set': {
      if (!isResp3) return toLua(reply.items, false)
      const set = new Table()
      for (const item of reply.items) set.set(toLua(item, true), true)
      return Table.of({ set })
    }
    case 'map':
    case 'paired-map': {
      if (!isResp3) return toLua(reply.kind === 'map' ? reply.items : pairsOf(reply.items), false)
      const map = new Table()
      for (const [key, value] of pairsOf(reply.items)) map.set(toLua(key, true), toLua(value, true))
      return Table.of({ map })
    }
    default:
      return unreachable(reply)
  }
}

export function toReply(value: Value, isResp3: boolean): Reply {
  return new ReplyBuilder(isResp3).convert(value, 0)
}

/**
 * Converts a Lua value to a reply. Limits the reply's size, because a small table can refer to a
 * large value many times.
 */
class ReplyBuilder {
  readonly #isResp3: boolean
  #bytes = 0

  constructor(isResp3: boolean) {
    this.#isResp3 = isResp3
  }

  convert(value: Value, depth: number): Reply {
    this.#count(typeof value === 'string' ? value : '')
    if (typeof value === 'string') return value
    if (typeof value === 'number') return truncate(value)
    if (typeof value === 'boolean' && this.#isResp3) return { kind: 'boolean', value }
    if (!(value instanceof Table)) return value === true ? 1 : null
    if (depth === REPLY_DEPTH_MAX) return errorReply('ERR reached lua stack limit')
    return this.#scalar(value) ?? this.#aggregate(value, depth + 1)
  }

  #scalar(table: Table): Reply | undefined {
    const error = this.#text(table, 'err')
    if (error !== undefined) return errorReply(error)
    const status = this.#text(table, 'ok')
    if (status !== undefined) return statusReply(status)
    const double = table.get('double')
    if (typeof double === 'number') return doubleReply(double)
    const digits = this.#text(table, 'big_number')
    if (digits !== undefined) return { kind: 'big-number', text: digits }
    const verbatim = table.get('verbatim_string')
    if (!(verbatim instanceof Table)) return undefined
    const format = this.#text(verbatim, 'format')?.padEnd(3).slice(0, 3)
    const text = this.#text(verbatim, 'string')
    return format === undefined || text === undefined
      ? undefined
      : { kind: 'verbatim', format, text }
  }

  #aggregate(table: Table, depth: number): Reply {
    const items: Reply[] = []
    const map = table.get('map')
    if (map instanceof Table) {
      for (const [key, value] of map.entries())
        items.push(this.convert(key, depth), this.convert(value, depth))
      return mapReply(items)
    }
    const set = table.get('set')
    if (set instanceof Table) {
      for (const [key] of set.entries()) items.push(this.convert(key, depth))
      return setReply(items)
    }
    for (const value of table.list) {
      if (value === undefined) break
      items.push(this.convert(value, depth))
    }
    return items
  }

  #text(table: Table, field: string): string | undefined {
    const text = table.get(field)
    if (typeof text !== 'string') return undefined
    this.#count(text)
    return text
  }

  #count(text: string): void {
    execution.charge(1)
    this.#bytes += ELEMENT_BYTES + text.length
    if (this.#bytes > STRING_BYTES_MAX) {
      throw new LimitError(`the result of the script has more than ${STRING_BYTES_MAX} bytes`)
    }
  }
}

function truncate(value: number): number | bigint {
  if (Math.abs(value) <= Number.MAX_SAFE_INTEGER) return Math.trunc(value) || 0
  return Math.abs(value) < 2 ** 63 ? BigInt(value) : INT64_MIN
}
