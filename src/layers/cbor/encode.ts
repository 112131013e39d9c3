import { encode, objectToTokens, Token, Type } from 'cborg'
import { builtinTypeOf, toUint8Array } from '../../base/protocol/bytes.ts'
import { invalid } from '../../base/protocol/errors.ts'
import { VALUE_DEPTH_MAX } from '../../base/protocol/limits.ts'
import { describeValue, isPlain } from '../../client/codecs/codecs.ts'
import { TAG, TYPED_ARRAYS } from './tags.ts'

// cborg writes the tokens. Its own walk over a value would refuse cycles, and would drop classes
// and extra properties without an error.

/** An object of the value. Only those that occur again get a number, in the order of the output. */
interface Identity {
  isShared: boolean
  number?: number
}

const tag = (number: number): Token => new Token(Type.tag, number)

/** Throws invalid_argument if any part of `value` would not survive encoding and decoding. */
export function encodeCbor(value: unknown): Uint8Array {
  if (value === undefined)
    throw invalid('the value is undefined, which reads like a missing key; store null instead')
  const writer = new TokenWriter()
  writer.write(value)
  // Copy the result, which may be a view of a shared buffer.
  return new Uint8Array(encode(null, { typeEncoders: { null: () => writer.finish() } }))
}

class TokenWriter {
  readonly #output: (Token | Identity)[] = [tag(TAG.selfDescribed)]
  readonly #identities = new Map<object, Identity>()
  readonly #path: (string | number)[] = []

  write(value: unknown): void {
    if (typeof value === 'function' || typeof value === 'symbol')
      throw this.#refusal(`a ${typeof value}`)
    if (typeof value === 'string' && !value.isWellFormed())
      throw this.#refusal('a string with an unpaired surrogate')
    if (typeof value === 'object' && value !== null) this.#writeOnce(value)
    else if (typeof value === 'bigint') this.#output.push(...tokensOfBigint(value))
    else if (Object.is(value, -0)) this.#output.push(new Token(Type.float, value))
    else this.#output.push(objectToTokens(value) as Token)
  }

  finish(): Token[] {
    const tokens: Token[] = []
    let shared = 0
    for (const part of this.#output) {
      if (part instanceof Token) tokens.push(part)
      else if (part.number !== undefined)
        tokens.push(tag(TAG.reference), new Token(Type.uint, part.number))
      else if (part.isShared) {
        part.number = shared++
        tokens.push(tag(TAG.shareable))
      }
    }
    return tokens
  }

  #writeOnce(object: object): void {
    const identity = this.#identities.get(object) ?? { isShared: false }
    identity.isShared = this.#identities.has(object)
    this.#output.push(identity)
    if (identity.isShared) return
    this.#identities.set(object, identity)
    if (this.#path.length >= VALUE_DEPTH_MAX)
      throw invalid(`the value is nested deeper than ${VALUE_DEPTH_MAX} levels; make it flatter`)
    if (isPlain(object)) this.#writeObject(object)
    else if (ArrayBuffer.isView(object)) this.#writeView(object)
    else this.#writeBuiltin(object)
  }

  #writeBuiltin(object: object): void {
    switch (classOf(object)) {
      case 'Array':
        this.#checkProperties(object, (object as unknown[]).length + 1)
        return this.#writeItems(object as unknown[])
      case 'Set':
        this.#checkProperties(object, 0)
        this.#output.push(tag(TAG.set))
        return this.#writeItems([...(object as Set<unknown>)])
      case 'Map':
        this.#checkProperties(object, 0)
        this.#output.push(tag(TAG.map))
        return this.#writeEntries([...(object as Map<unknown, unknown>)])
      case 'Date':
        this.#checkProperties(object, 0)
        this.#output.push(tag(TAG.date))
        return this.write(Number(object) / 1_000)
      case 'RegExp':
        this.#checkProperties(object, 1)
        this.#output.push(tag(TAG.regExp))
        return this.#writeItems([(object as RegExp).source, (object as RegExp).flags])
      default:
        throw this.#refusal(describeValue(object))
    }
  }

  #writeObject(object: object): void {
    const entries = Object.entries(object)
    if (Reflect.ownKeys(object).length !== entries.length)
      throw this.#refusal('an object with symbol keys or non-enumerable properties')
    this.#writeEntries(entries)
  }

  #writeView(view: ArrayBufferView): void {
    if (toUint8Array(view) === undefined) {
      const [number] = TYPED_ARRAYS.find(([, { name }]) => name === classOf(view)) ?? []
      if (number === undefined) throw this.#refusal(describeValue(view))
      this.#output.push(tag(number))
    }
    const bytes = new Uint8Array(view.buffer, view.byteOffset, view.byteLength)
    this.#output.push(new Token(Type.bytes, bytes))
  }

  #writeItems(items: readonly unknown[]): void {
    this.#output.push(new Token(Type.array, items.length))
    for (let i = 0; i < items.length; i++) {
      this.#path.push(i)
      if (!(i in items)) throw this.#refusal('a hole')
      this.write(items[i])
      this.#path.pop()
    }
  }

  #writeEntries(entries: readonly (readonly [unknown, unknown])[]): void {
    this.#output.push(new Token(Type.map, entries.length))
    for (const [i, [key, value]] of entries.entries()) {
      this.#path.push(typeof key === 'string' ? key : i)
      this.write(key)
      this.write(value)
      this.#path.pop()
    }
  }

  #checkProperties(object: object, builtIn: number): void {
    if (Reflect.ownKeys(object).length > builtIn)
      throw this.#refusal(`${describeValue(object)} with named properties`)
  }

  #refusal(description: string): Error {
    const path = this.#path.map((step) => (typeof step === 'string' ? `.${step}` : `[${step}]`))
    return invalid(`the value${path.join('')} is ${description}, which the cbor codec cannot keep`)
  }
}

/** The name of a built-in class from any realm, or undefined for a subclass. */
function classOf(object: object): string | undefined {
  const name = builtinTypeOf(object)
  return object.constructor?.name === name ? name : undefined
}

/** Even a small bigint has a tag, so that it does not read back as a number. */
function tokensOfBigint(value: bigint): Token[] {
  const digits = (value < 0n ? ~value : value).toString(16)
  const even = digits.length % 2 === 0 ? digits : `0${digits}`
  const bytes = new Uint8Array(even.length / 2).map((_, i) =>
    Number.parseInt(even.slice(2 * i, 2 * i + 2), 16)
  )
  return [tag(value < 0n ? TAG.negativeBigint : TAG.bigint), new Token(Type.bytes, bytes)]
}
