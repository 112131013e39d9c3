import { expect, test } from 'vitest'
import { type Columns, formatKey, formatTable } from '../../../src/cli/table.ts'
import { packTuple } from '../../../src/layers/tables/tuple-keys.ts'

interface Row {
  readonly number: number
  readonly text: string
  readonly more: string
}

const COLUMNS: Columns<Row> = {
  N: ({ number }) => number,
  TEXT: ({ text }) => text,
  MORE: ({ more }) => more
}

test('numbers align right, text aligns left, and empty cells show a dash', () => {
  expect(formatTable([], COLUMNS)).toBe('N  TEXT  MORE')
  const rows = [
    { number: 7, text: '', more: 'last' },
    { number: 123, text: 'longer', more: '' }
  ]
  expect(`\n${formatTable(rows, COLUMNS)}\n`).toBe(`
  N  TEXT    MORE
  7  -       last
123  longer  -
`)
})

test('a multi-line cell makes its row taller', () => {
  const rows = [
    { number: 1, text: 'a\nbb\nc', more: 'x\ny' },
    { number: 2, text: 'd', more: 'z' }
  ]
  expect(`\n${formatTable(rows, COLUMNS)}\n`).toBe(`
N  TEXT  MORE
1  a     x
   bb    y
   c
2  d     z
`)
})

test('wide characters take two columns, and combining marks none', () => {
  const rows = ['東京', 'cafe\u0301', '🙂', 'é'].map((text, number) => ({
    number,
    text,
    more: '|'
  }))
  const [, ...lines] = formatTable(rows, COLUMNS).split('\n')
  expect(lines).toEqual(['0  東京  |', '1  cafe\u0301  |', '2  🙂    |', '3  é     |'])
})

test('65,536 rows are formatted within five seconds', () => {
  const rows = Array.from({ length: 65_536 }, (_, number) => ({ number, text: 'on', more: 'a b' }))
  const began = performance.now()
  const lines = formatTable(rows, COLUMNS).split('\n')
  expect(performance.now() - began).toBeLessThan(5_000)
  expect([lines.length, lines.at(-1)]).toEqual([65_537, '65535  on    a b'])
})

test('a tuple is shown as its parts, unless a script could parse it as text', () => {
  const parts = ['a\t\u202e', 1.5, 2n, null, true, new Date(0), Uint8Array.of(0, 255)]
  expect(formatKey(Uint8Array.of(0x6e, ...packTuple(parts)), false)).toBe(
    'n["a\\t\\u{202e}", 1.5, 2n, null, true, Date(1970-01-01T00:00:00.000Z), Uint8Array [0, 255]]'
  )
  expect(formatKey(packTuple(['a']), true)).toBe('["a"]')
  expect(formatKey(packTuple(['a']), false)).toBe('"\\u0006a\\u0000"')
  expect(formatKey(packTuple([26]).subarray(0, 5), true)).toBe('(5 bytes)')
  for (const text of ['a\x03abc/defg', 'a\x01\x0312:30:00', 'a\tb/c', 'a\x01b', 'a\x06b\0c']) {
    const key = new TextEncoder().encode(text)
    expect(formatKey(key, true)).toBe(formatKey(key, false))
  }
})
