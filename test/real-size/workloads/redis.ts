import type { RedisEntry } from '../../../src/client/redis/value-types.ts'
import { ABSENT, Anomaly, describe, type States } from '../model.ts'
import type { RedisConnection } from './redis-connection.ts'
import type { Workload, WorkloadContext, Writer } from './workload.ts'

const TYPES = ['hash', 'list', 'zset'] as const
const ELEMENT_BYTES = [16, 1_500] as const
const ELEMENTS_PER_WRITE = 24
/** The number of different elements of a collection. A full one has dozens of pages. */
const SLOTS = 200
const BYTES_PER_COLLECTION = 80_000
const SHARE = 0.07
const COLLECTIONS_MIN = 6
const STORED_PREFIX = 'redis:0:'

/**
 * Runs a command only if the collection is at the expected version, and returns the version that it
 * found. Sending it again thus resolves an unknown outcome, and a late copy has no effect.
 */
const GUARDED_COMMAND = `
  local found = redis.call('GET', KEYS[2]) or ''
  if found == ARGV[1] then
    redis.call('SET', KEYS[2], ARGV[2])
    redis.call(ARGV[3], KEYS[1], unpack(ARGV, 4))
  end
  return found`

/** The element in `slot`, as written by `version`. */
type Element = readonly [slot: number, version: number]

interface Collection {
  readonly version: string
  /** A list has its own order; the other types are ordered by slot. */
  readonly elements: readonly Element[]
}

interface Change {
  readonly command: readonly string[]
  readonly elements: readonly Element[]
}

/** Hashes, lists and sorted sets in all partitions. Each has a second key for its version. */
export class RedisWorkload implements Workload {
  readonly name = 'redis'
  readonly writers = 2
  readonly isBulk = false
  readonly #context: WorkloadContext
  readonly #connections: readonly RedisConnection[]

  constructor(context: WorkloadContext, connect: () => RedisConnection) {
    this.#context = context
    this.#connections = Array.from({ length: this.writers }, connect)
  }

  get retries(): number {
    return this.#connections.reduce((sum, { retries }) => sum + retries, 0)
  }

  async round(writer: Writer): Promise<void> {
    const { model, liveBytes } = this.#context
    const total = COLLECTIONS_MIN + (SHARE * liveBytes) / BYTES_PER_COLLECTION
    const [item = 0] = writer.drawItems(1, total)
    const key = `{${TYPES[item % TYPES.length]}-${item}}`
    if (writer.random.below(4) === 0) model.checkItem('redis.get', key, await this.#read(key))
    const before = parse(model.current(key))
    const version = writer.nextVersion()
    const { command, elements } = drawChange(writer, key, before.elements, version)
    const connection = this.#connections[item % this.writers] as RedisConnection
    const args = [before.version, String(version), ...command]
    const found = await model.write(
      new Map([[key, format({ version: String(version), elements })]]),
      () => connection.evaluate(GUARDED_COMMAND, [key, versionKey(key)], args)
    )
    if (found === before.version || found === String(version)) return
    throw new Anomaly(`a Redis script: ${describe(key, String(found), [before.version])}`)
  }

  async readAll(): Promise<States> {
    const keys = new Set<string>()
    for await (const { key } of this.#context.kv.scan({
      prefix: `${STORED_PREFIX}{`,
      keysOnly: true
    })) {
      keys.add(key.slice(STORED_PREFIX.length).replace(/version$/, ''))
    }
    const seen = new Map<string, string>()
    for (const key of keys) seen.set(key, await this.#read(key))
    return seen
  }

  close(): void {
    for (const connection of this.#connections) connection.close()
  }

  async #read(key: string): Promise<string> {
    const database = this.#context.kv.redis(0)
    const [version, entry] = await Promise.all([
      database.get<string>(versionKey(key)),
      database.getEntry(key)
    ])
    if (version === undefined && entry === undefined) return ABSENT
    const elements = (entry === undefined ? [] : textsOf(entry)).map((text): Element => {
      const [slot, base64 = ''] = text.split(' ')
      const state = this.#context.content.stateOf(`${key}${slot}`, Buffer.from(base64, 'base64'))
      return [Number(slot), Number(state)]
    })
    return format({
      version: version ?? '',
      elements: entry?.type === 'list' ? elements : sorted(elements)
    })
  }
}

const versionKey = (key: string): string => `${key}version`
const sorted = (elements: readonly Element[]): Element[] =>
  elements.toSorted((a, b) => a[0] - b[0] || a[1] - b[1])

function format({ version, elements }: Collection): string {
  return [version, ...elements.map((element) => element.join('='))].join(' ')
}

function parse(state: string): Collection {
  const [version = '', ...rest] = state.split(' ')
  return { version, elements: rest.map((text) => text.split('=').map(Number) as [number, number]) }
}

/** Returns each element as its slot, a space, and its content in base64. */
function textsOf(entry: RedisEntry): string[] {
  if (entry.type === 'list') return entry.value.map(String)
  if (entry.type === 'hash') return Object.entries(entry.value).map((field) => field.join(' '))
  if (entry.type === 'zset') return entry.value.map(({ member, score }) => `${score} ${member}`)
  throw new Anomaly(`a collection has become a ${entry.type}`)
}

function drawChange(writer: Writer, key: string, old: readonly Element[], version: number): Change {
  const { random } = writer
  if (random.below(30) === 0) return { command: ['DEL'], elements: [] }
  const first = random.below(SLOTS - ELEMENTS_PER_WRITE)
  const slots = Array.from({ length: ELEMENTS_PER_WRITE }, (_, i) => first + i)
  const others = old.filter(([slot]) => !slots.includes(slot))
  const added = slots.map((slot): Element => [slot, version])
  const pairs = (): string[][] =>
    slots.map((slot) => [
      `${slot}`,
      writer.value(`${key}${slot}`, version, ELEMENT_BYTES).toString('base64')
    ])
  const isFull = old.length > SLOTS
  if (key.startsWith('{list')) {
    if (isFull) return { command: ['LTRIM', `${first}`, '-1'], elements: old.slice(first) }
    const texts = pairs().map((pair) => pair.join(' '))
    return { command: ['RPUSH', ...texts], elements: [...old, ...added] }
  }
  const isRemoval = isFull || random.below(4) === 0
  if (key.startsWith('{hash')) {
    if (isRemoval) return { command: ['HDEL', ...slots.map(String)], elements: others }
    return { command: ['HSET', ...pairs().flat()], elements: sorted([...others, ...added]) }
  }
  const scores = [`${first}`, `${slots.at(-1)}`]
  if (isRemoval) return { command: ['ZREMRANGEBYSCORE', ...scores], elements: others }
  return { command: ['ZADD', ...pairs().flat()], elements: sorted([...old, ...added]) }
}
