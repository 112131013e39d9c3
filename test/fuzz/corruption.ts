import * as fc from 'fast-check'
import { concatBytes, Malformed } from '../../src/base/protocol/bytes.ts'
import { packAfter } from '../../src/base/protocol/encoding/msgpack.ts'
import { decodeFrame } from '../../src/base/protocol/links/frame.ts'
import type { RecordedFrame } from './recorded-traffic.ts'

/** Non-negative integers: mostly small ones and those at the boundaries of the encodings. */
export const edgeInteger: fc.Arbitrary<number> = fc.oneof(
  { weight: 3, arbitrary: fc.nat(24) },
  {
    weight: 2,
    arbitrary: fc.constantFrom(
      127,
      128,
      65_535,
      2 ** 31 - 1,
      2 ** 31,
      2 ** 32 - 1,
      2 ** 32,
      2 ** 48,
      2 ** 52,
      Number.MAX_SAFE_INTEGER - 1,
      Number.MAX_SAFE_INTEGER
    )
  },
  { weight: 1, arbitrary: fc.maxSafeNat() }
)

/** MessagePack values that a decoder does not expect, including extension types. */
const unexpectedValue: fc.Arbitrary<unknown> = fc.oneof(
  edgeInteger,
  fc.constantFrom<unknown>(
    -1,
    -0,
    0.5,
    Number.NaN,
    Number.POSITIVE_INFINITY,
    2 ** 53,
    -(2 ** 53),
    2n ** 63n,
    '',
    'a',
    'f'.repeat(32),
    '\u0000',
    'x'.repeat(70_000),
    null,
    undefined,
    true,
    false,
    [],
    [[]],
    {},
    { a: 1 }
  ),
  fc.constantFrom<unknown>(
    new Map([[1, 2]]),
    new Set([1]),
    new Date(0),
    /a/,
    new Error('no'),
    new Uint8Array(0),
    new Uint8Array(9),
    new Uint8Array(70_000),
    Array.from({ length: 9_000 }, (_, i) => i),
    nested(40)
  ),
  fc.string({ maxLength: 40 }),
  fc.uint8Array({ maxLength: 40 }),
  fc.array(edgeInteger, { maxLength: 12 })
)

function nested(depth: number): unknown {
  let value: unknown = []
  for (let i = 0; i < depth; i++) value = [value]
  return value
}

type Change = (bytes: Uint8Array) => Uint8Array

const position = fc.nat(1_000_000)
const mask = fc.integer({ min: 1, max: 255 })

/** Corruptions of any byte string. Positions are taken modulo the length. */
export const byteCorruption: fc.Arbitrary<Change> = fc.oneof(
  labelled('flip', fc.tuple(position, mask), ([at, bits]) => (bytes) => {
    if (bytes.length === 0) return bytes
    const out = bytes.slice()
    const i = at % out.length
    out[i] = (out[i] as number) ^ bits
    return out
  }),
  labelled(
    'write',
    fc.tuple(position, fc.uint8Array({ minLength: 1, maxLength: 9 })),
    ([at, put]) => {
      return (bytes) => {
        const i = at % (bytes.length + 1)
        return concatBytes([bytes.slice(0, i), put, bytes.slice(i + put.length)])
      }
    }
  ),
  labelled(
    'insert',
    fc.tuple(position, fc.uint8Array({ minLength: 1, maxLength: 9 })),
    ([at, put]) => {
      return (bytes) => {
        const i = at % (bytes.length + 1)
        return concatBytes([bytes.slice(0, i), put, bytes.slice(i)])
      }
    }
  ),
  labelled('cut', position, (at) => (bytes) => bytes.slice(0, at % (bytes.length + 1))),
  labelled(
    'drop',
    fc.tuple(position, fc.integer({ min: 1, max: 16 })),
    ([at, count]) =>
      (bytes) => {
        const i = at % (bytes.length + 1)
        return concatBytes([bytes.slice(0, i), bytes.slice(i + count)])
      }
  ),
  labelled(
    'wrong length',
    fc.tuple(position, fc.constantFrom(0xff, 0x7f, 0x80, 0)),
    ([at, value]) => {
      return (bytes) => {
        const out = bytes.slice()
        const i = at % (out.length + 1)
        out.fill(value, i, i + 4)
        return out
      }
    }
  ),
  labelled('zeros', fc.tuple(position, position), ([at, count]) => (bytes) => {
    const out = bytes.slice()
    const i = at % (out.length + 1)
    out.fill(0, i, i + (count % 64))
    return out
  }),
  labelled('twice', fc.constant(0), () => (bytes) => concatBytes([bytes, bytes]))
)

/** Corruptions that use the structure of a frame. */
function frameCorruption(corpus: readonly RecordedFrame[]): fc.Arbitrary<Change> {
  const other = fc.nat(corpus.length - 1).map((i) => (corpus[i] as RecordedFrame).bytes)
  return fc.oneof(
    labelled('field', fc.tuple(position, position, unexpectedValue), ([at, within, value]) =>
      changeHead((head) => {
        const i = at % head.length
        const inner = head[i]
        const isDeep = Array.isArray(inner) && inner.length > 0 && within % 2 === 0
        return head.with(i, isDeep ? inner.with(within % inner.length, value) : value)
      })
    ),
    labelled('extra field', fc.tuple(position, unexpectedValue), ([at, value]) =>
      changeHead((head) => head.toSpliced(at % (head.length + 1), 0, value))
    ),
    labelled('missing field', position, (at) =>
      changeHead((head) => head.toSpliced(at % head.length, 1))
    ),
    labelled('kind', fc.integer({ min: 0, max: 255 }), (kind) =>
      changeHead((head) => head.with(0, kind))
    ),
    labelled('body of another frame', other, (from) => (bytes) => {
      const { head } = decodeFrame(bytes)
      return frameOf(head, decodeFrame(from).body)
    }),
    labelled('merged', other, (next) => (bytes) => concatBytes([bytes, next])),
    labelled('body', byteCorruption, (change) => (bytes) => {
      const { head, body } = decodeFrame(bytes)
      return frameOf(head, change(body))
    })
  )
}

/** Gives each generated change a readable label for failure reports. */
function labelled<T>(
  name: string,
  arbitrary: fc.Arbitrary<T>,
  change: (value: T) => Change
): fc.Arbitrary<Change> {
  return arbitrary.map((value) => {
    const label = `${name} ${fc.stringify(value).slice(0, 80)}`
    return Object.assign(change(value), { [fc.toStringMethod]: () => label })
  })
}

function changeHead(change: (head: readonly unknown[]) => readonly unknown[]): Change {
  return (bytes) => {
    const { head, body } = decodeFrame(bytes)
    return frameOf(change(head), body)
  }
}

/** Like `encodeFrame`, but without its assertions, so that the frame can be invalid. */
export function frameOf(head: readonly unknown[], body: Uint8Array): Uint8Array {
  const packed = packAfter(4, head)
  new DataView(packed.buffer, packed.byteOffset).setUint32(0, packed.length - 4)
  return concatBytes([packed, body])
}

/** A recorded frame with up to three corruptions, which usually passes a decoder's first checks. */
export function corruptedFrame(corpus: readonly RecordedFrame[]): fc.Arbitrary<RecordedFrame> {
  const change = fc.oneof(
    { weight: 3, arbitrary: frameCorruption(corpus) },
    { weight: 1, arbitrary: byteCorruption }
  )
  const channel = fc.constantFrom<RecordedFrame['channel']>('main', 'bulk')
  return fc
    .tuple(
      fc.nat(corpus.length - 1),
      fc.array(change, { minLength: 0, maxLength: 3 }),
      fc.option(channel, { freq: 5 })
    )
    .map(([i, changes, other]) => {
      const { bytes, channel: own } = corpus[i] as RecordedFrame
      return { bytes: changes.reduce(tryChange, bytes), channel: other ?? own }
    })
}

/** Skips a change that needs a valid frame if `bytes` can no longer be decoded. */
function tryChange(bytes: Uint8Array, change: Change): Uint8Array {
  try {
    return change(bytes)
  } catch (error) {
    if (error instanceof Malformed) return bytes
    throw error
  }
}
