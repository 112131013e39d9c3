import { type Token, Tokenizer, Type } from 'cborg'
import { errorMessage } from '../../base/platform/errors.ts'
import { Malformed, utf8Text } from '../../base/protocol/bytes.ts'
import { hex } from '../../base/protocol/ids.ts'
import { VALUE_DEPTH_MAX } from '../../base/protocol/limits.ts'
import { isSelfDescribed, TAG, TYPED_ARRAYS } from './tags.ts'

/** Strings are decoded again, because cborg drops a byte order mark and replaces invalid UTF-8. */
const OPTIONS = { allowBigInt: true, allowIndefinite: false, retainStringBytes: true }
const PROPERTY = { configurable: true, enumerable: true, writable: true }

/** Throws Malformed unless `bytes` are exactly one value. The result shares no memory with them. */
export function decodeCbor(bytes: Uint8Array): unknown {
  // Text is often valid CBOR: `1` would read as -18.
  if (!isSelfDescribed(bytes))
    throw new Malformed(
      `the value lacks the CBOR tag ${TAG.selfDescribed}; use the codec that wrote it`
    )
  const tokenizer = new Tokenizer(bytes, OPTIONS)
  try {
    tokenizer.next()
    const value = new ValueReader(tokenizer).read(0)
    if (tokenizer.done()) return value
  } catch (cause) {
    throw new Malformed(errorMessage(cause), { cause })
  }
  throw new Malformed('more bytes follow the value')
}

class ValueReader {
  readonly #tokenizer: Tokenizer
  readonly #shared: unknown[] = []

  constructor(tokenizer: Tokenizer) {
    this.#tokenizer = tokenizer
  }

  /** A collection is registered before it is filled, because its members may refer to it. */
  read(depth: number): unknown {
    if (depth > VALUE_DEPTH_MAX)
      throw new Malformed(`the value is nested deeper than ${VALUE_DEPTH_MAX} levels`)
    const first = this.#next()
    const isShareable = isTag(first, TAG.shareable)
    const token = isShareable ? this.#next() : first
    const register = <T>(value: T): T => {
      if (isShareable) this.#shared.push(value)
      return value
    }
    if (token.type === Type.array) return this.#fillArray(register([]), token.value, depth + 1)
    if (token.type === Type.map) return this.#fillObject(register({}), token.value, depth + 1)
    if (isTag(token, TAG.set)) return this.#fillSet(register(new Set()), depth + 1)
    if (isTag(token, TAG.map)) return this.#fillMap(register(new Map()), depth + 1)
    return register(token.type === Type.tag ? this.#readTagged(token.value) : scalarOf(token))
  }

  #fillArray(array: unknown[], length: number, depth: number): unknown[] {
    while (array.length < length) array.push(this.read(depth))
    return array
  }

  /** An assignment would treat the name `__proto__` as the prototype. */
  #fillObject(object: object, size: number, depth: number): object {
    for (let i = 0; i < size; i++)
      Object.defineProperty(object, this.#text(), { ...PROPERTY, value: this.read(depth) })
    return object
  }

  #fillSet(set: Set<unknown>, depth: number): object {
    for (let left = this.#next(Type.array).value; left > 0; left--) set.add(this.read(depth))
    return set
  }

  #fillMap(map: Map<unknown, unknown>, depth: number): object {
    for (let left = this.#next(Type.map).value; left > 0; left--)
      map.set(this.read(depth), this.read(depth))
    return map
  }

  #readTagged(tag: number): unknown {
    switch (tag) {
      case TAG.dateText:
        return new Date(this.#text())
      case TAG.date:
        return new Date(msOf(this.#next(Type.uint, Type.negint, Type.float).value))
      case TAG.bigint:
      case TAG.negativeBigint: {
        const magnitude = BigInt(`0x0${hex(this.#next(Type.bytes).value)}`)
        return tag === TAG.bigint ? magnitude : ~magnitude
      }
      case TAG.regExp: {
        const length = this.#next(Type.array).value
        if (length < 1 || length > 2) throw new Malformed('a RegExp needs a source and flags')
        return new RegExp(this.#text(), length === 2 ? this.#text() : '')
      }
      case TAG.reference: {
        const target = this.#shared[this.#next(Type.uint).value]
        // A shared string could make a small value print as gigabytes.
        if (typeof target !== 'object') throw new Malformed('a reference leads to no object')
        return target
      }
      default: {
        const [, TypedArray] = TYPED_ARRAYS.find(([number]) => number === tag) ?? []
        if (TypedArray === undefined) throw new Malformed(`the CBOR tag ${tag} is not supported`)
        return new TypedArray(new Uint8Array(this.#next(Type.bytes).value as Uint8Array).buffer)
      }
    }
  }

  #text(): string {
    return textOf(this.#next(Type.string))
  }

  #next(...expected: readonly Type[]): Token {
    if (this.#tokenizer.done()) throw new Malformed('the value ends too early')
    const token = this.#tokenizer.next()
    if (expected.length === 0 || expected.includes(token.type)) return token
    throw new Malformed(`found the CBOR type ${token.type.name} instead of ${expected[0]?.name}`)
  }
}

const isTag = ({ type, value }: Token, tag: number): boolean => type === Type.tag && value === tag

function scalarOf(token: Token): unknown {
  if (token.type === Type.string) return textOf(token)
  return token.type === Type.bytes ? new Uint8Array(token.value) : token.value
}

function textOf({ byteValue }: Token): string {
  const text = byteValue === undefined ? '' : utf8Text(byteValue)
  if (text === undefined) throw new Malformed('a string is not valid UTF-8')
  return text
}

/** Rounds only the fraction, which keeps the milliseconds of even the most distant date. */
function msOf(seconds: number): number {
  const whole = Math.floor(seconds)
  return whole * 1_000 + Math.round((seconds - whole) * 1_000)
}
