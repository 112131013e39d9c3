import { expect, test } from 'vitest'
import { seededRandom } from '../../../../../src/base/platform/random.ts'
import { concatBytes, equalBytes, Malformed } from '../../../../../src/base/protocol/bytes.ts'
import { FRAME_BYTES_MAX } from '../../../../../src/base/protocol/limits.ts'
import {
  FRAGMENT_BYTES,
  FragmentJoiner,
  fragmentsOf
} from '../../../../../src/base/protocol/links/fragments.ts'
import { decodeFrame, FRAME } from '../../../../../src/base/protocol/links/frame.ts'

test('a frame that fits into a fragment is sent as it is', () => {
  const frame = [new Uint8Array(FRAGMENT_BYTES)]
  expect(fragmentsOf(frame)[0]).toBe(frame)
})

test.each([[[FRAGMENT_BYTES + 1]], [[9, 2 * FRAGMENT_BYTES, 0]]])(
  'parts of %j bytes are joined with the last fragment',
  (sizes) => {
    const random = seededRandom('fragments')
    const frame = sizes.map((size) => random.bytes(size))
    const joiner = new FragmentJoiner()
    const results = fragmentsOf(frame).map((parts) => joiner.add(decodeFrame(concatBytes(parts))))
    expect(equalBytes(results.pop() as Uint8Array, concatBytes(frame))).toBe(true)
    expect(new Set(results)).toEqual(new Set([undefined]))
  }
)

test('fragments cannot add up without bound', () => {
  const joiner = new FragmentJoiner()
  const add = (bytes: number, remaining: number) =>
    joiner.add({
      kind: FRAME.fragment,
      head: [FRAME.fragment, remaining],
      body: new Uint8Array(bytes)
    })
  expect(() => add(1, FRAME_BYTES_MAX + 1)).toThrow(Malformed)
  add(1, 5)
  expect(() => add(1, 5)).toThrow(Malformed)
  expect(() => add(0, 5)).toThrow(Malformed)
})
