import { expect, test } from 'vitest'
import { concatBytes, Malformed } from '../../../../../src/base/protocol/bytes.ts'
import {
  arrayOf,
  type FrameLayout,
  fields,
  flag,
  frameOf,
  frameOfMany,
  integer,
  integerIn,
  oneOf,
  string,
  tuple
} from '../../../../../src/base/protocol/encoding/head.ts'
import { decodeFrame } from '../../../../../src/base/protocol/links/frame.ts'

const point = fields({ x: integer, y: integerIn(1, 9) })
const drawing = frameOf(
  7,
  fields({
    start: point,
    path: arrayOf(2, point, 'a point is truncated'),
    labels: arrayOf(1, tuple(fields({ text: string(3), isBold: flag }))),
    color: oneOf(['red', 'blue'])
  })
)
const points = frameOfMany(8, 2, point)
const [a, b] = [
  { x: 1, y: 2 },
  { x: 3, y: 4 }
] as const

function expectHead<T>(layout: FrameLayout<T>, value: NoInfer<T>, head: readonly unknown[]): void {
  expect(decodeFrame(concatBytes(layout.encode(value))).head).toEqual(head)
  expect(layout.decode(head)).toStrictEqual(value)
}

test('fields and items are flat unless they are in a tuple', () => {
  const labels = [{ text: 'abc', isBold: true }]
  const head = [7, 1, 2, [3, 4, 1, 2], [['abc', true]], 1]
  expectHead(drawing, { start: a, path: [b, a], labels, color: 'blue' }, head)
  expectHead(points, [a, b], [8, 1, 2, 3, 4])
})

test.each([
  [[7, 1, 2, [], []], 'the array has 5 elements; expected 6 to 6'],
  [[7, 1, 0, [], [], 0], '0 is not in [1, 9]'],
  [[7, 1, 2, [1], [], 0], 'a point is truncated'],
  [[7, 1, 2, [1, 1, 1, 1, 1, 1], [], 0], 'the array has 6 elements; expected 0 to 4'],
  [[7, 1, 2, [], [['abc']], 0], 'the array has 1 elements; expected 2 to 2'],
  [[7, 1, 2, [], [], 2], '2 is not in [0, 1]'],
  [[8], 'the array has 1 elements; expected 3 to 5'],
  [[8, 1, 2, 3], 'expected an integer']
])('the head %j is malformed', (head, message) => {
  expect(() => (head[0] === 7 ? drawing : points).decode(head)).toThrow(new Malformed(message))
})
