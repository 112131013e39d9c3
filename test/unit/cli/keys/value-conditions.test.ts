import { expect, test } from 'vitest'
import { utf8 } from '../../../../src/base/protocol/bytes.ts'
import { parseTransaction } from '../../../../src/cli/keys/txn.ts'
import {
  holds,
  type KeyCondition
} from '../../../../src/client/operations/transactions/transaction-steps.ts'

function holdsFor(stored: string, transaction: string): boolean {
  const [condition] = parseTransaction(utf8(transaction), false).if
  return holds(condition as KeyCondition, { value: utf8(stored), revision: 1 })
}

test.each([
  ['"Ada"', 'Ada', true],
  ['Ada', '"Ada"', true],
  ['{"a": 30.0, "b": "\\u00e9"}', '{"b":"é","a":30}', true],
  ['[0.30000000000000004, 1]', '[0.30000000000000004,1]', true],
  ['5\n', '5', true],
  ['"Ada"', 'Bob', false],
  ['{"a":1}', '{"a":1,"b":null}', false],
  ['1.10', '1.1', false],
  ['5', '"5"', false],
  ['[9007199254740993]', '[9007199254740992]', false],
  ['[1.000000000000000001]', '[1]', false],
  ['[1e999]', '[2e999]', false]
])('the stored value %s and the condition %s: %s', (stored, value, isSame) => {
  expect(holdsFor(stored, JSON.stringify({ if: [{ key: 'k', value }] }))).toBe(isSame)
  expect(holdsFor(stored, `if k = ${JSON.stringify(value)}`)).toBe(isSame)
})

test('a line matches a string as `keymesh get` prints it', () => {
  expect(holdsFor('"5"', 'if k = "5"')).toBe(true)
  expect(holdsFor('"5"', '{"if":[{"key":"k","value":"5"}]}')).toBe(false)
})

test.each(['5', 'true', 'null'])('the bare word %s matches no string', (word) => {
  expect(holdsFor(`"${word}"`, `if k = ${word}`)).toBe(false)
})

test('deeply nested JSON equals only its own bytes', () => {
  const deep = '['.repeat(100_000) + ']'.repeat(100_000)
  expect([deep, `${deep} `].map((stored) => holdsFor(stored, `if k = ${deep}`))).toEqual([
    true,
    false
  ])
})
